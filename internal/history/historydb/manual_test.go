package historydb

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/history"
)

func (f fixture) inManual(pattern string) [][]string {
	text, err := os.ReadFile("../../../docs/administration/storage.md")
	f.must(err)
	return regexp.MustCompile(pattern).FindAllStringSubmatch(string(text), -1)
}

func answersGrafana(f fixture) {
	failed := order(3)
	failed.Status, failed.Error = history.Faulted, &history.Error{Task: "charge", Title: "a\x00b \\u0000"}
	f.write(order(-1), order(1), order(2), failed)
	grafana := strings.NewReplacer("${__from}", fmt.Sprint(noon.UnixMilli()), "${__to}", fmt.Sprint(noon.Add(time.Hour).UnixMilli()))
	var firstRows [][3]string
	for _, query := range f.inManual("(?s)```sql(.*?)```") {
		var r [3]string
		f.must(f.db.pool.Load().QueryRow(grafana.Replace(query[1])).Scan(&r[0], &r[1], &r[2]))
		firstRows = append(firstRows, r)
	}
	hour := fmt.Sprint(noon.Unix())
	f.same("answers", firstRows, [][3]string{{hour, "completed", "2"}, {hour, "shop/order", "1"}, {"shop/order", "charge", "1"}})
	f.same("the version", f.inManual("`version`, now (\\d+)")[0][1], fmt.Sprint(len(migrations)))
}
