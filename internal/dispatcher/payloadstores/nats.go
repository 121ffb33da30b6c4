package payloadstores

// NeedsNATS reports whether Open needs Options.NATS for a URL.
func NeedsNATS(rawURL string) bool {
	u, _, err := parseURL(rawURL)
	return err == nil && u.Scheme == "nats" && u.Query().Get("url") == ""
}
