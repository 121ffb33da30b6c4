package egress

import "testing"

func TestAnAnswerMayHaveHeadersInLatin1(t *testing.T) {
	t.Parallel()
	onBoth(t, func(t *testing.T, tr transport) {
		r := send(t, newClient(t, Config{}), tr.raw(t, answers("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n"+
			"Ce-Specversion: 1.0\r\nCe-Id: Z\xfcrich\r\nCe-Source: /10%dark\r\nCe-Type: t\r\n\r\n")))
		if r.Reply == nil || r.Reply.ID != "Zürich" || r.Reply.Source != "/10%dark" {
			t.Errorf("got %+v, error %v", r.Reply, r.Err)
		}
	})
}
