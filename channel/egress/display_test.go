package egress

import "testing"

func TestWhatMayBeSecretIsNotShown(t *testing.T) {
	t.Parallel()
	for url, want := range map[string]string{
		"http://greet-kn-sequence-0-kn-channel.default.svc.cluster.local": "http://greet-kn-sequence-0-kn-channel.default.svc.cluster.local",
		"http://127.0.0.1:9102/":                                    "http://127.0.0.1:9102/",
		"http://pictures.default.svc.cluster.local/resize":          "http://pictures.default.svc.cluster.local/resize",
		"https://host/api/v1/step-12":                               "https://host/api/v1/step-12",
		"http://user:secret@host/path":                              "http://xxxxx@host/path",
		"https://token@host":                                        "https://xxxxx@host",
		"https://user:secret@[::1]:8443/":                           "https://xxxxx@[::1]:8443/",
		"http://user:sec ret@host/%zz":                              "a URL that cannot be parsed",
		"http://host/path?token=secret":                             "http://host/path?xxxxx",
		"http://host/path#secret":                                   "http://host/path",
		"https://hooks.slack.com/services/T0AB12/B0CD34/x7GqPlmNop": "https://hooks.slack.com/services/xxxxx/xxxxx/xxxxx",
		"https://webhook.site/3fa85f64-5717-4562-b3fc-2c963f66afa6": "https://webhook.site/xxxxx",
		"https://chat.default.svc/hooks/fo4dq9xkhtbyjcw1m6srzneapu": "https://chat.default.svc/hooks/xxxxx",
		"https://api.example.com/bot123456:AAHdqTcvCH1/sendMessage": "https://api.example.com/xxxxx/xxxxx",
		"https://host/%73ecret":                                     "https://host/xxxxx",
		"mailto:me@host":                                            "mailto:xxxxx",
		"host/a/B":                                                  "host/a/xxxxx",
	} {
		if got := (&Target{URL: url}).Display(); got != want {
			t.Errorf("%s is shown as %s, want %s", url, got, want)
		}
	}
}

// A dead letter goes to whoever configured the URL, so only the password is hidden, as in Knative's own channels.
func TestADeadLetterHasTheURLWithoutItsPassword(t *testing.T) {
	t.Parallel()
	for url, want := range map[string]string{
		"http://host/path":                "http://host/path",
		"http://host/T0AB/@at?q=a@b":      "http://host/T0AB/@at?q=a@b",
		"http://user:secret@host/path?q=": "http://user:xxxxx@host/path?q=",
		"http://user:sec ret@host/%zz":    "a URL that cannot be parsed",
	} {
		if got := (&Target{URL: url}).Destination(); got != want {
			t.Errorf("%s is written as %s, want %s", url, got, want)
		}
	}
}

func TestToShowAStepsURLCostsNoMemory(t *testing.T) {
	target := &Target{URL: "http://pictures.default.svc.cluster.local/resize"}
	if n := testing.AllocsPerRun(100, func() { _ = target.Display() }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
