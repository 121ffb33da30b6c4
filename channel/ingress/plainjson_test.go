package ingress

import (
	"testing"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/event"
)

func TestTheIDOfARunIsItsKeyAsItIsWritten(t *testing.T) {
	t.Parallel()
	for key, want := range map[string]string{
		`order-7`: `order-7`, `"order-7"`: `order-7`, `"a b"`: `a b`, `50%off`: `50%off`, `"a\"b"`: `a\"b`,
		`"sale%41"`: `sale%41`, `10%ff`: `10%ff`, `12"`: `12"`, `""a""`: `"a"`, `"`: `"`,
	} {
		e, err := event.FromFields([]event.Attribute{
			{Name: "ce-specversion", Value: "1.0"}, {Name: "ce-id", Value: idHeaderOf(key)}, {Name: "ce-source", Value: "/"}, {Name: "ce-type", Value: "t"},
		}, nil)
		if err != nil || e.ID != want {
			t.Errorf("%s: got %+v, %v, want the id %s", key, e, err, want)
		}
	}
}

// typedPost is a request whose only header is Content-Type.
type typedPost struct {
	request
	contentType string
}

func (p typedPost) Fields(yield func(name, value string) bool) { yield("Content-Type", p.contentType) }

func (p typedPost) Field(name string) string {
	return map[string]string{"Content-Type": p.contentType}[name]
}

func TestPlainJSONIsReadInItsCharset(t *testing.T) {
	t.Parallel()
	const json, refused = "application/json", ""
	for _, c := range []struct {
		charset        string
		body           []byte
		wantType, want string
	}{
		{"iso-8859-1", []byte("\"\xf6\""), json, `"ö"`},
		{"iso-8859-1", []byte(`"ö"`), json, `"ö"`},
		{"gbk", []byte("\"\xc5\xae\""), json, `"女"`},
		{"utf-8", []byte("\"\xf6\""), refused, ""},
		{"unheard", []byte(`"ö"`), refused, ""},
		// nil stands for a large body, which is stored without conversion and so keeps its charset.
		{"gbk", nil, json + "; charset=gbk", ""},
		{"utf-8", nil, json, ""},
	} {
		x := exchange{request: typedPost{contentType: json + "; charset=" + c.charset}, channel: &channel.Channel{}}
		e, err := x.plainEvent(c.body)
		if (err != nil) != (c.wantType == refused) || err == nil && (e.DataContentType != c.wantType || string(e.Data) != c.want) {
			t.Errorf("%q: got %+v, %v", c, e, err)
		}
	}
}
