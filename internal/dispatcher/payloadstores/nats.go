package payloadstores

// NeedsNATS reports whether OpenURL needs URLOptions.NATS to open rawURL.
func NeedsNATS(rawURL string) bool {
	u, _, err := parseURL(rawURL)
	return err == nil && u.Scheme == "nats" && u.Query().Get("url") == ""
}
