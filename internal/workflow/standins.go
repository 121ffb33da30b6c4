package workflow

import (
	"cmp"
	"regexp"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/address"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// These patterns are applied to a Program.Text, which is JSON, so quotes inside jq expressions are escaped.
var (
	secretKeyMention = regexp.MustCompile(`\$secrets` + strings.Repeat(`(?:\.([a-zA-Z_]\w*)|\.?\[?\\"([^"\\]+)\\"\]?)`, 2))
	loginFromSecret  = regexp.MustCompile(`"(basic|bearer|oauth2|oidc)":\{"use":"([^"]+)"`)
	keyOfURL         = regexp.MustCompile(`(?i)authority|url|uri|endpoint`)
)

// StandIns returns placeholder settings with which a test can run a definition (Program.Text). They are its $env values with the URLs
// masked, and a dummy value for each secret key that it reads.
func StandIns(text string) (env map[string]string, secrets map[string]map[string]string) {
	definition, _ := values.Decode([]byte(text))
	metadata := values.Object(values.Object(values.Object(definition)["document"])["metadata"])
	env, secrets = map[string]string{}, map[string]map[string]string{}
	for name, value := range values.Object(metadata[EnvKey]) {
		env[name], _ = values.ScalarText(value)
		if strings.Contains(env[name], "://") && !strings.Contains(env[name], "{") { // mask URLs, but not URI templates, whose variables would be lost
			env[name] = address.Display(env[name])
		}
	}
	allowed := "https://example.com"
	if hosts := values.Items(metadata[ownPrefix+"allow-hosts"]); len(hosts) > 0 {
		allowed = "https://" + strings.ReplaceAll(values.TextOf(hosts[0]), "*", "any")
	} else if written := writtenOrigin.FindStringSubmatch(text); written != nil {
		allowed = written[1]
	}
	add := func(name, key string) {
		if secrets[name] == nil {
			secrets[name] = map[string]string{}
		}
		if secrets[name][key] = "***"; keyOfURL.MatchString(key) {
			secrets[name][key] = allowed + "/***"
		}
	}
	for _, found := range secretKeyMention.FindAllStringSubmatch(text, -1) {
		add(cmp.Or(found[1], found[2]), cmp.Or(found[3], found[4]))
	}
	for _, found := range loginFromSecret.FindAllStringSubmatch(text, -1) {
		for _, key := range neededFields[found[1]] {
			add(found[2], key)
		}
	}
	return env, secrets
}

// SeesBytes reports whether any call in a definition (Program.Text) outputs the raw bytes or the content type of its response.
func SeesBytes(text string) bool {
	return strings.Contains(text, `"output":"raw"`) || strings.Contains(text, `"output":"response"`)
}
