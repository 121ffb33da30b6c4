package stream

import "testing"

func TestAllowedServers(t *testing.T) {
	allowed := Allowed{"shop": {"*.Kafka.svc:9092", "[::1]:*"}, "*": {"nats:4222"}, "ops": {"*:*"}}
	if err := allowed.Validate(); err != nil {
		t.Fatal(err)
	}
	for pair, want := range map[[2]string]bool{
		{"shop", "b-0.brokers.KAFKA.svc:9092"}: true, {"shop", "[::1]:7"}: true, {"shop", "nats:4222"}: true, {"ops", "other:1"}: true,
		{"shop", "b.kafka.svc:9093"}: false, {"shop", "mykafka.svc:9092"}: false, {"shop", "b.kafka.svc.example:9092"}: false,
		{"blog", "b.kafka.svc:9092"}: false, {"ops", "other"}: false,
	} {
		if got := allowed.Allows(pair[0], pair[1]); got != want || Allowed(nil).Allows(pair[0], pair[1]) {
			t.Errorf("%v: allowed is %v, want %v, and false with an empty list", pair, got, want)
		}
	}
	for _, bad := range []Allowed{{"Shop": nil}, {"a": {"kafka"}}, {"a": {"*kafka:1"}}, {"a": {"nats://nats:4222"}}, {"a": {"kafka:0"}}} {
		if bad.Validate() == nil {
			t.Errorf("%v is accepted", bad)
		}
	}
}
