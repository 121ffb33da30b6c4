package workflow

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/requests"
)

func TestTheContentTypeDecidesTheFormOfAnAnswer(t *testing.T) {
	t.Parallel()
	const unreadable = "neither in UTF-8 nor"
	for _, c := range [][3]string{
		{"text/plain; charset=ISO-8859-1", "caf\xe9", "café"},
		{"text/plain", "caf\xe9", unreadable},
		{"application/soap+xml", "<é/>", "<é/>"},
		{"image/png", "abc", "YWJj"},
		{"", "abc", "abc"},
		{"", "\xff", "/w=="},
		{"", "\"\xff\"", "Iv8i"},

		{"application/json;charset=ISO-8859-1", "\"Wei\xdf\"", "Weiß"},
		{"application/json;charset=ISO-8859-1", `"Weiß"`, "Weiß"},
		{`application/hal+json; Charset="Windows-1252"`, "\"\x80\"", "€"},
		{"application/json; charset=utf-16", "\xff\xfe\"\x00\xe9\x00\"\x00", "é"},
		{"application/json; charset=utf-16", `"é"`, "é"},
		{"application/json; charset=UTF-16BE", "\x00\"\x04\x3f\x00\"", "п"},
		{"application/json; charset=Shift_JIS", "\"\x95\x5c\"", "表"},
		{"application/json; charset=Shift_JIS", "\"\x95\"", unreadable},
		{"application/json", "\"Wei\xdf\"", unreadable},
		{"application/json; charset=utf-8", "\"Wei\xdf\"", unreadable},
		{"application/json; charset=unheard", "\"Wei\xdf\"", unreadable},
		{"application/json", "{", "is not JSON"},
		{"text/csv; charset=iso-8859-15", "\xa4", "€"},
		{"text/csv; charset=windows-1252", "€", "€"},
		{"text/plain; charset=utf-16le", "\x3f\x04", "п"},
		{"text/plain; charset=gbk", "\xc5\xae\xca\xbf", "女士"},
		{"application/json; charset=windows-1251", "\"\xd0\xb8\"", "Рё"},
		{"text/plain; charset=gbk", "日", "cannot be read in the charset"},
		{"text/plain; charset=unheard", "é", "cannot be read in the charset"},
		{"text/plain; charset=unheard", "abc", "abc"},
		{"text/plain; charset=us-ascii", "é", "é"},
		{"text/plain; charset=utf8mb4", "é", "é"},

		{"application/pdf;charset=UTF-8", "\xff", "/w=="},
		{"image/png;charset=ISO-8859-1", "\xff", "/w=="},
		{"application/octet-stream; charset=utf-8", "abc", "YWJj"},
		{"application/vnd.openxmlformats-officedocument.spreadsheetml.sheet;charset=UTF-8", "abc", "YWJj"},
		{"application/x-unheard; charset=binary", "abc", "YWJj"},
		{"image/svg+xml; charset=utf-8", "<svg/>", "<svg/>"},
		{"application/graphql; charset=utf-8", "abc", "abc"},
	} {
		got, err := (&Message{ContentType: c[0], Data: []byte(c[1])}).content("it")
		if err == nil && got != c[2] || err != nil && !strings.Contains(err.Error(), c[2]) {
			t.Errorf("%q: got %q, %v", c, got, err)
		}
	}
}

func TestTheErrorOfACallKeepsTheLettersOfItsAnswer(t *testing.T) {
	t.Parallel()
	o := Outcome{Status: 404, Message: Message{ContentType: "text/html; charset=iso-8859-1", Data: []byte("J\xfcrgen")}}
	if err := o.refusal(299); err.Error() != "Answered 404: Jürgen" {
		t.Errorf("got %v", err)
	}
}

func TestAnEventWithUnreadableLettersStillFindsItsRun(t *testing.T) {
	t.Parallel()
	f := mustParse(t, header+"do: [a: {listen: {to: {one: {with: {type: t}, correlate: {id: {from: .data.id, expect: '7'}}}}}}]").Filters[0]
	event := Message{ContentType: "application/json", Data: []byte("{\"id\":7,\"name\":\"\xff\"}"), Attributes: map[string]string{"type": "t"}}
	if got := f.Names(event, time.Now, nil, nil); len(got) != 1 || got[0] != waitNames(f, []any{7})[0] {
		t.Errorf("got the name %q", got)
	}
}

func TestATextIsSentInTheCharsetThatItDeclares(t *testing.T) {
	t.Parallel()
	for _, c := range [][3]string{
		{"text/xml; charset=ISO-8859-1", `"Weiß"`, "]Wei\xdf"},
		{"text/xml; charset=ISO-8859-1", `"€"`, "a letter that the charset iso-8859-1 lacks: declare UTF-8"},
		{"text/xml; charset=ISO-8859-1", `"3w==" | @base64d`, "]\xdf"},
		{"text/xml; charset=UTF-8", `"Weiß"`, "]Weiß"},
		{"application/json; charset=ISO-8859-1", `"ß😀"`, `]"\u00df\ud83d\ude00"`},
		{"application/pdf; charset=ISO-8859-1", `"ß"`, "]ß"},
		{"text/plain; charset=latin-1", `"ö"`, "]\xf6"},
		{"text/plain; charset=cp932", `"日"`, "]\x93\xfa"},
		{"text/plain; charset=us-ascii", `"o"`, "]o"},
		{"text/plain; charset=us-ascii", `"ö"`, "a letter that the charset us-ascii lacks: declare UTF-8"},
		{"application/json; charset=us-ascii", `"ö"`, `]"\u00f6"`},
		{"text/plain; charset=unheard", `"ö"`, "the charset unheard is unknown: declare UTF-8"},
		{"text/plain; charset=iso-2022-kr", `"한"`, "the charset iso-2022-kr is unknown: declare UTF-8"},
		{requests.FormType + "; charset=iso-8859-1", `{"ä": ["ö", "o"]}`, "]%E4=%F6&%E4=o"},
		{requests.FormType + "; charset=iso-8859-1", `{a: "€"}`, "a letter that the charset iso-8859-1 lacks: declare UTF-8"},
		{requests.FormType, `{a: "ö"}`, "]a=%C3%B6"},
	} {
		task := fmt.Sprintf(`call: http, with: {method: put, endpoint: "http://a", headers: {content-type: %q}, body: '${ %s }'}`, c[0], c[1])
		if got := sentBy(mustParse(t, header+"do: [a: {"+task+"}]"), false)[0]; !strings.HasSuffix(got, c[2]) {
			t.Errorf("%q: got %q", c, got)
		}
	}
	const emit = "do: [a: {emit: {event: {with: {type: t, datacontenttype: 'text/plain; charset=latin1', data: ß}}}}]"
	if got := sentBy(mustParse(t, header+emit), false)[0]; !strings.Contains(got, `"data_base64":"3w=="`) {
		t.Errorf("got the event %s", got)
	}
	const emitJSON = "do: [a: {emit: {event: {with: {type: t, datacontenttype: 'application/json; charset=gbk', data: ß}}}}]"
	if got := sentBy(mustParse(t, header+emitJSON), false)[0]; !strings.Contains(got, `"data":"\u00df"`) {
		t.Errorf("got the event %s", got)
	}
}

func TestASecretIsHiddenInAnyCharset(t *testing.T) {
	t.Parallel()
	var m Mask
	m.add("süß1")
	for _, c := range [][3]string{
		{"application/json; charset=ISO-8859-1", "\"J\xfcrgen s\xfc\xdf1\"", "Jürgen ***"},
		{"application/json; charset=ISO-8859-1", "\"J\xfcrgen\"", "Jürgen"},
		{"text/plain; charset=ISO-8859-1", "J\xfcrgen s\xfc\xdf1", "Jürgen ***"},
		{"text/plain; charset=ISO-8859-1", "süß1", "***"},
		{"text/plain; charset=utf-16le", "s\x00\xfc\x00\xdf\x001\x00", "***"},
		{"application/json", "\"J\xfcrgen süß1\"", "neither in UTF-8 nor"},
	} {
		answer := Message{ContentType: c[0], Data: []byte(c[1])}
		m.Answer(&answer)
		if got, err := answer.content("it"); err == nil && got != c[2] || err != nil && !strings.Contains(err.Error(), c[2]) {
			t.Errorf("%q: got %q, %v", c, got, err)
		}
	}
}
