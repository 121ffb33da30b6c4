package transport

import "testing"

func TestExtensionsFollowTheToken(t *testing.T) {
	l := &Login{Mechanism: mechanismBearer, TokenFile: "token", Extensions: []string{"logicalCluster=lkc-1", "identityPoolId=pool-2"}}
	got := string((&bearer{login: l}).response("t"))
	if err := l.Validate(); err != nil || got != "n,,\x01auth=Bearer t\x01logicalCluster=lkc-1\x01identityPoolId=pool-2\x01\x01" {
		t.Errorf("%q, %v", got, err)
	}
	for _, bad := range []string{"auth=x", "a=b\x01c=d", "a", "a_b=c"} {
		if l.Extensions = []string{bad}; l.Validate() == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
}
