// Command charts redraws the charts of a document from its tables. See internal/charts.
//
//	go run ./charts RESULTS.md
package main

import (
	"fmt"
	"os"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/charts"
)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: charts FILE.md")
		os.Exit(2)
	}
	if err := charts.Draw(os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "charts:", err)
		os.Exit(1)
	}
}
