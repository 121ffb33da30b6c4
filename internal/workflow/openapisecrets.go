package workflow

import "strings"

// secretParameters splits an OpenAPI call's parameters by whether they read a secret. Either result may be nil.
func (c *compiler) secretParameters(n node) (open, secret template) {
	if !n.given {
		return nil, nil
	}
	open, secret = splitSecret(c.withSecrets(n))
	if _, named := secret.(objectTemplate); secret != nil && !named {
		n.problem("a parameter that reads $secrets has to be a field of its own, as in {api_key: '${ $secrets.shop.key }'}")
	}
	c.program.secretParameter = c.program.secretParameter || secret != nil
	return open, secret
}

// HasSecretParameter reports whether any OpenAPI call in a Program.Text reads a secret in its parameters.
func HasSecretParameter(text string) bool {
	if !strings.Contains(text, secretsVariable) || !strings.Contains(text, "openapi") {
		return false
	}
	p, err := Compile(text)
	return err == nil && p.secretParameter
}

// placeSecrets puts each parameter that reads a secret into the headers or the query, as the operation declares. It returns the
// names of these parameters.
func (c *operationCall) placeSecrets(declared []parameter) (placed map[string]bool, _ error) {
	if c.credentials == nil || c.credentials.template.headers == nil {
		return nil, nil
	}
	placed = map[string]bool{}
	places := map[string]objectTemplate{}
	secret, _ := c.credentials.template.headers.(objectTemplate)
	for _, m := range secret {
		var known []string
		found := false
		for _, p := range declared {
			if known = append(known, p.name); p.name != m.key && (p.in != "header" || !strings.EqualFold(p.name, m.key)) {
				continue
			}
			if p.in != "header" && p.in != "query" {
				return nil, ConfigurationError("the parameter %s reads a secret, which only a header or the query can carry; the operation %s has it in: %s. Use call: http", p.name, c.id, p.in)
			}
			places[p.in], placed[p.name], found = append(places[p.in], m), true, true
		}
		if !found {
			return nil, ConfigurationError("the parameter %.60q reads a secret, and the operation %s has no header, query parameter or API key of that name%s",
				m.key, c.id, hint(m.key[:min(len(m.key), 128)], known))
		}
	}
	t, credentials := *c.credentials.template, *c.credentials
	t.headers, t.query, credentials.template = places["header"], places["query"], &t
	c.credentials = &credentials
	return placed, nil
}
