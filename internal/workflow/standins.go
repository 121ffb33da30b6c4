package workflow

import (
	"cmp"
	"regexp"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/address"
)

// These match in a Program.Text, where the quotes of jq are escaped.
var (
	secretKeyMention = regexp.MustCompile(`\$secrets` + strings.Repeat(`(?:\.([a-zA-Z_]\w*)|\.?\[?\\"([^"\\]+)\\"\]?)`, 2))
	loginFromSecret  = regexp.MustCompile(`"(basic|bearer|oauth2|oidc)":\{"use":"([^"]+)"`)
	keyOfURL         = regexp.MustCompile(`(?i)authority|url|uri|endpoint`)
)

// StandIns returns what a test needs to run a Program.Text: its values of $env, with URLs masked, and made-up values
// for the keys that it reads of secrets.
func StandIns(text string) (env map[string]string, secrets map[string]map[string]string) {
	definition, _ := decode([]byte(text))
	metadata := object(object(object(definition)["document"])["metadata"])
	env, secrets = map[string]string{}, map[string]map[string]string{}
	for name, value := range object(metadata[EnvKey]) {
		env[name], _ = scalarText(value)
		if strings.Contains(env[name], "://") && !strings.Contains(env[name], "{") { // a template has to keep its variables
			env[name] = address.Display(env[name])
		}
	}
	allowed := "https://example.com"
	if hosts := items(metadata[ownPrefix+"allow-hosts"]); len(hosts) > 0 {
		allowed = "https://" + strings.ReplaceAll(textOf(hosts[0]), "*", "any")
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

// SeesBytes reports whether a Program.Text has a call that gives the bytes or the content type of its answer.
func SeesBytes(text string) bool {
	return strings.Contains(text, `"output":"raw"`) || strings.Contains(text, `"output":"response"`)
}
