// Command api compares the module's exported names with the stored lists of its releases. hack/check-api runs it.
//
// A list has one entry a line, and leaves out what earlier releases have listed:
//
//	shop.Open func(string) (*@shop.Store, error)
//	shop.Store type @shop.Store
//	@shop.Store.Size field int
//	@shop.Store.*Close func() error      (a method with a pointer receiver)
//
// "@" marks a type of this module. Every importable name of the type matches, so a type may move if it leaves an alias. A type without
// an importable name is written in lower case and without its package, as in "@.options".
package main

import (
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const advice = `These exported names were released, and programs may use them.
- What was renamed or moved leaves its old name, marked "Deprecated:", as an alias or a wrapper.
- An interface that others implement stays as it is: a new method goes into an interface of its
  own, which callers ask for by a type assertion, as with backend.Rester`

func main() {
	log.SetFlags(0)
	tree := flag.String("tree", ".", "the `folder` with the module's source")
	release := flag.String("record", "", "write the list of this `release` instead of checking")
	if flag.Parse(); flag.NArg() != 1 {
		log.Fatal("usage: api [-tree FOLDER] [-record RELEASE] FOLDER-OF-LISTS")
	}
	if err := run(*tree, flag.Arg(0), *release); err != nil {
		log.Fatal(err)
	}
}

func run(tree, lists, release string) error {
	released, err := readEntries(filepath.Join(lists, "released", "*.txt"))
	if err != nil {
		return err
	}
	m, err := load(tree)
	if err != nil {
		return err
	}
	api := describe(m)
	for i, entry := range released {
		released[i] = m.resolveAliases(entry)
	}
	if release != "" {
		return writeEntries(filepath.Join(lists, "released", release+".txt"), api.addedSince(released))
	}
	if len(released) == 0 {
		return fmt.Errorf("%s/released lists no release", lists)
	}
	excepted, err := readEntries(filepath.Join(lists, "except.txt"))
	if err != nil {
		return err
	}
	var broken []string
	for _, entry := range released {
		if len(api.matches(entry)) == 0 && !slices.Contains(excepted, entry) {
			broken = append(broken, "removed or changed: "+entry)
		}
	}
	if len(broken) > 0 {
		return errors.New(strings.Join(append(broken, advice), "\n"))
	}
	return nil
}

// readEntries returns the lines of the files that match a pattern, except for empty lines and comments.
func readEntries(pattern string) (entries []string, _ error) {
	files, err := filepath.Glob(pattern)
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		for line := range strings.Lines(string(text)) {
			if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
				entries = append(entries, line)
			}
		}
	}
	return entries, err
}

// writeEntries never replaces a list, because later lists leave out its entries.
func writeEntries(file string, entries []string) error {
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(f, "# Written by \"hack/check-api record\". Do not edit.\n%s\n", strings.Join(entries, "\n"))
	return errors.Join(err, f.Close())
}
