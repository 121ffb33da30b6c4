package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
)

const (
	store = "type Store struct{ Size int }; func (Store) Close() {}"
	shop  = `package shop
import ("io"; "example.com/m/internal/moved")
var _ moved.Store
const Most = 3
type Seller interface{ Sell(*Store) }
func Open(from io.Reader) *Store { return nil }
` + store
)

func treeWith(t *testing.T, source string) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.CopyFS(dir, fstest.MapFS{
		"go.mod":                  {Data: []byte("module example.com/m")},
		"shop/shop.go":            {Data: []byte(source)},
		"internal/moved/moved.go": {Data: []byte("package moved; type Empty struct{}; " + store)},
		"released":                {Mode: os.ModeDir},
	}); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestOnlyChangesThatBreakProgramsAreRefused(t *testing.T) {
	lists := treeWith(t, shop)
	if err := run(lists, lists, "v1"); err != nil {
		t.Fatal(err)
	}
	for name, tt := range map[string]struct{ from, to, refused string }{
		"renamed parameter":      {"from io", "r io", ""},
		"new field":              {"Size int", "Size, Age int", ""},
		"function to variable":   {"func Open", "var Open = func", ""},
		"moved with an alias":    {store, "type Store = moved.Store", ""},
		"renamed with an alias":  {"type Store", "type Store = Depot; type Depot", ""},
		"alias of another type":  {store, "type Store = moved.Empty", "Store.Size"},
		"type of the same name":  {") *Store", ") *moved.Store", "shop.Open"},
		"removed name":           {"Open", "open", "shop.Open"},
		"changed signature":      {"io.Reader", "io.Writer", "shop.Open"},
		"changed field":          {"Size int", "Size int64", "Store.Size"},
		"field becomes promoted": {"Size int", "moved.Store", "Store.Size"},
		"changed constant":       {"3", "4", "shop.Most"},
		"pointer receiver":       {"(Store)", "(*Store)", "Store.Close"},
		"no longer comparable":   {"Size int", "Size int; f func()", "comparable"},
		"larger interface":       {"Sell(", "Buy(); Sell(", "Seller is interface"},
	} {
		err := run(treeWith(t, strings.Replace(shop, tt.from, tt.to, 1)), lists, "")
		if (err == nil) != (tt.refused == "") || err != nil && !strings.Contains(err.Error(), tt.refused) {
			t.Errorf("%s: got %v, want a refusal of %q", name, err, tt.refused)
		}
	}
}

func TestAReleaseListsOnlyWhatItAdds(t *testing.T) {
	lists := treeWith(t, shop)
	if run(lists, lists, "") == nil {
		t.Error("the check passes without any list")
	}
	if err := run(lists, lists, "v1"); err != nil {
		t.Fatal(err)
	}
	if run(lists, lists, "v1") == nil {
		t.Error("a list was replaced")
	}
	if err := run(treeWith(t, shop+"; func New() {}"), lists, "v2"); err != nil {
		t.Fatal(err)
	}
	if got, err := readEntries(filepath.Join(lists, "released", "v2.txt")); len(got) != 1 || got[0] != "shop.New func()" {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestADependencyMayMoveATypeIfItLeavesAnAlias(t *testing.T) {
	tree := treeWith(t, `package shop; import "os"; func Mode() os.FileMode { return 0 }`)
	for result, refused := range map[string]bool{"os.FileMode": false, "io/fs.FileMode": false, "os.FileInfo": true, "os.File": true} {
		if err := os.WriteFile(filepath.Join(tree, "released", "v1.txt"), []byte("shop.Mode func() "+result), 0o644); err != nil {
			t.Fatal(err)
		}
		if err := run(tree, tree, ""); (err != nil) != refused {
			t.Errorf("released with %s: got %v, want a refusal: %t", result, err, refused)
		}
	}
}
