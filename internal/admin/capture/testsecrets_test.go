package capture

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/workflow/testfile"
)

func TestWriteTest_MasksSecretsOfAnyTypeAndDepth(t *testing.T) {
	t.Parallel()
	for body, want := range map[string]string{
		`{"password":73910482,"copy":73910482,"text":"is 73910482"}`: `{password: 90000001, copy: 90000001, text: is 90000001}`,
		`{"credentials":{"user":"ann","pass":"abc"}}`:                `{user: ann, pass: xxxxx1}`,
		`{"token":{"a":[{"b":"q7Zp1xWm"}],"expires_in":3600}}`:       `{a: [{b: xxxxxxx1}], expires_in: 3600}`,
		`{"password":{"old":[1,"b",true,null]}}`:                     `[91, xxxxx2, true, null]`,
		`[{"value":"abc","name":"DB_PASSWORD"}]`:                     `{value: xxxxx1, name: DB_PASSWORD}`,
		`{"token":"q7Zp1xWm","users":{"q7Zp1xWm":7}}`:                `users: {xxxxxxx1: 7}`,
		`{"password":"password"}`:                                    `{password: xxxxxxx1}`,
		`{"secretUrl":"https://chat.example/hooks/T0AB"}`:            `https://chat.example/hooks/xxxxx`,
		`"{\"token\": {\"value\": \"q7Zp1xWm\"}, \"pin\": 1234}"`:    `{"token": {"value": "xxxxxxx1"}, "pin": 9002}`,
		`"eyJwaW4iOjEyMzR9"`:                                         `eyJwaW4iOjkwMDF9`, // base64 of {"pin":1234} and {"pin":9001}
		`{"input_tokens":120000,"tokens":{"input":130000}}`:          `{input_tokens: 120000, tokens: {input: 130000}}`,
		`{"token":{"expires_at":"2031-01-01T00:00:00Z"}}`:            `2031-01-01T00:00:00Z`,
		`{"credentials":{"type":"service_account"}}`:                 `service_account`,
		`{"qty":2,"secret":{"version":2,"state":"q7Zp1xWm"}}`:        `{qty: 2, secret: {version: 2, state: xxxxxxx1}}`,
		`{"password":"a&b","form":"password=a%26b&token=c"}`:         `password=xxxxx1&token=xxxxx`,
		`{"password":"q7Zp1xWm","form":"password=q7Zp1xWm"}`:         `password=xxxxxxx1`,
		`{"password":"a&b","raw":"cD1hJTI2Yg=="}`:                    `cD14eHh4eDE=`, // base64 of p=a%26b and p=xxxxx1
		`{"pin":1234,"quantity":1234,"code":1234}`:                   `{pin: 9001, quantity: 1234, code: 9001}`,
		`{"pin":{"id":12},"form":"unitPrice=12&p=12"}`:               `{pin: {id: 91}, form: unitPrice=12&p=91}`,
		`"[{\"pin\":12,\"total\":12},12]"`:                           `[{"pin":91,"total":12},91]`,
		`{"pin":201}`:                                                `status: 201`,
		`{"customer":"Annabel Quistorp","max_tokens":4096}`:          `{customer: Annabel Quistorp, max_tokens: 4096}`,
	} {
		var c testfile.Case
		c.Calls = map[string]testfile.Answers{"getPassword": {List: []testfile.Answer{{Status: 201, Body: json.RawMessage(body)}}}}
		if text, err := WriteTest(&testfile.File{Cases: []testfile.Case{c}}); err != nil || !strings.Contains(string(text), want) {
			t.Errorf("%s: want %s, got %v\n%s", body, want, err, text)
		}
	}
}
