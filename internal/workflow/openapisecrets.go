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

// parameters returns the parameters of an OpenAPI call that read a secret. t may be nil.
func (t *credentialsTemplate) parameters() objectTemplate {
	if t == nil {
		return nil
	}
	secret, _ := t.headers.(objectTemplate)
	return secret
}

// placed returns c with its parameters divided between the headers and the query; see openapi.Request.SecretsIn.
func (c *Credentials) placed(secretsIn map[string][]int) *Credentials {
	if secretsIn == nil {
		return c
	}
	in := func(place string) (members objectTemplate) {
		for _, i := range secretsIn[place] {
			members = append(members, c.template.parameters()[i])
		}
		return members
	}
	t, credentials := *c.template, *c
	t.headers, t.query, credentials.template = in("header"), in("query"), &t
	return &credentials
}
