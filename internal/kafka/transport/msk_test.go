package transport

import "testing"

func TestTheNameOfABrokerTellsItsRegion(t *testing.T) {
	t.Parallel()
	for host, want := range map[string]string{
		"b-1.cluster.a1b2c3.c2.kafka.eu-west-1.amazonaws.com": "eu-west-1", "boot-x1.c3.kafka-serverless.us-east-1.amazonaws.com": "us-east-1",
		"kafka.example.com": "", "127.0.0.1": "", "amazonaws.com": "",
	} {
		if got := regionOf(host); got != want {
			t.Errorf("region of %s: %q, want %q", host, got, want)
		}
	}
}
