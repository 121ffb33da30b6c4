package workflow

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"maps"
	"regexp"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/requests"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// eventTask implements the tasks that send an event: "emit", "call: event" and "run: workflow". The last two can return a reply.
type eventTask struct {
	attributes template
	target     string // if empty, the event is sent to the Broker
	envelope   bool   // output the whole reply event, not just its data
	detached   bool
}

func (c *compiler) emitTask(n node) body {
	c.program.Emits = append(c.program.Emits, n.place(""))
	return effectBody{eventTask{attributes: c.attributes(n.only("event").need("event").only("with").need("with"))}}
}

func (c *compiler) eventCall(n node) body {
	target := n.only("target", "event", "output").need("target")
	t := eventTask{target: target.text(), attributes: c.attributes(n.need("event"))}
	t.envelope = n.get("output").oneOf("data", "envelope") == "envelope"
	if target.isString() {
		c.program.Targets = append(c.program.Targets, target.place(t.target))
	}
	return effectBody{t}
}

// InputType is the type of an event that only carries the input of a run.
const InputType = "dev.sidestep.workflow.input"

func (c *compiler) runTask(n node) body {
	n.only("workflow", "container", "script", "shell", "await", "return")
	for _, kind := range []string{"container", "script", "shell"} {
		if process := n.get(kind); process.given {
			process.refuse("put the work behind an HTTP server and use call: http, with " + answersKey + " if it takes long")
			return nil
		}
	}
	n.get("return").refuse("a workflow gives its output")
	inner := n.need("workflow").only("namespace", "name", "version", "input")
	if namespace := inner.need("namespace"); namespace.isString() && !strings.EqualFold(namespace.text(), c.program.Namespace) {
		namespace.refuse("name a workflow of another namespace as a target, and use call: event")
	}
	name, attributes := inner.need("name"), objectTemplate{{"type", literal{InputType}}}
	if input := inner.get("input"); input.given {
		attributes = append(attributes, member{"data", c.template(input)})
	}
	t := eventTask{attributes: attributes, target: strings.ToLower(name.text()), detached: n.get("await").given && !n.get("await").boolean()}
	if name.isString() && t.target == "" {
		name.problem("is empty")
	}
	c.program.Flows = append(c.program.Flows, name.place(t.target))
	version, _ := values.ScalarText(inner.get("version").data)
	c.program.FlowVersions = append(c.program.FlowVersions, inner.get("version").place(version))
	return effectBody{t}
}

// OtherVersions returns a warning for each "run" task that asks for a version that is not deployed. The callback returns the
// Program.Text of a deployed workflow, or "".
func (p *Program) OtherVersions(deployed func(name string) string) (all []Place) {
	versions := map[string]string{}
	for i, asked := range p.FlowVersions {
		name := p.Flows[i].Name
		if _, known := versions[name]; !known {
			definition, _ := values.Decode([]byte(deployed(name))) // ignore the error: a missing workflow simply gets the version ""
			versions[name] = (&Program{definition: definition}).Version()
		}
		if is := versions[name]; is != "" && asked.Name != is && asked.Name != "" && asked.Name != "latest" {
			asked.Name = fmt.Sprintf("is not deployed: the workflow %s has the version %.40q, which runs instead; write that, or latest", name, is)
			all = append(all, asked)
		}
	}
	return all
}

var attributeName = regexp.MustCompile(`^[a-z0-9]+$`)

func (c *compiler) attributes(n node) template {
	n.need("type").text()
	for name, attribute := range n.members() {
		if !attributeName.MatchString(name) {
			attribute.problem("the name of an attribute has only lower-case letters and digits")
		} else if name != "data" && values.IsContainer(attribute.data) {
			attribute.problem("want a text, a number or a boolean; other values belong under data")
		}
	}
	return c.template(n)
}

func (t eventTask) arguments(at *activation) (map[string]any, error) {
	given, err := at.fill(t.attributes, at.frame.Input)
	if err != nil {
		return nil, err
	}
	id := sha256.Sum256([]byte(at.state.ID + at.scope.key)) // deterministic, so that receivers can detect duplicates
	event := map[string]any{
		"specversion": "1.0", "id": hex.EncodeToString(id[:16]), "source": "/" + at.program.Namespace + "/" + at.program.Name,
		"time": at.now.UTC().Format(time.RFC3339Nano), "datacontenttype": "application/json",
	}
	if t.target != "" {
		event["data"] = at.frame.Input.data
	}
	maps.Copy(event, values.Object(given))
	if data := event["data"]; at.mayHaveFiles() && requests.IsReference(data) && values.Object(given)["datacontenttype"] == nil {
		f, err := at.filesOf(data, 0).Find(data)
		if err != nil {
			return nil, err
		}
		event["datacontenttype"] = f.ContentType
	}
	maps.DeleteFunc(event, func(_ string, data any) bool { return data == nil })
	return event, nil
}

func (t eventTask) describe(e *Effect, event map[string]any) (err error) {
	if event, err = withoutFile(e, event); err != nil {
		return err
	}
	contentType, _ := event["datacontenttype"].(string)
	if text, isString := event["data"].(string); isString && contentType != "" && !IsJSON(contentType) {
		data, err := requests.InCharset(contentType, []byte(text))
		if err != nil {
			return err
		}
		if string(data) != text || !utf8.Valid(data) {
			event = maps.Clone(event)
			event["data_base64"] = base64.StdEncoding.EncodeToString(data)
			delete(event, "data")
		}
	}
	e.Target, e.Detached = t.target, t.detached
	e.Event, err = values.EncodeWhole(event, "the event")
	if IsJSON(contentType) && !requests.IsUTF8(requests.CharsetOf(contentType)) { // escape non-ASCII, which the receiver would misread in that charset
		e.Event = requests.InASCII(e.Event)
	}
	return err
}

func (t eventTask) result(event map[string]any, o *Outcome) (any, error) {
	switch err := o.refusal(299); {
	case err != nil:
		return nil, err
	case t.target == "":
		return event, nil
	case t.envelope && o.Attributes != nil:
		return o.envelope("the answer")
	}
	return o.content("the answer")
}
