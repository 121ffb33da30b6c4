package main

import (
	"context"
	_ "embed"
	"fmt"
	"io"
	"net/http"
	"strings"
)

// checkoutWorkflow is a sample workflow that records its data in history.
//
//go:embed testdata/checkout.yaml
var checkoutWorkflow string

// bank is a fake payment service. It declines expired cards. For a debit card, the first attempt fails.
func (s *stage) bank(w http.ResponseWriter, r *http.Request, request string) {
	key := r.Header.Get("Idempotency-Key")
	s.mu.Lock()
	s.ran[key]++
	s.mu.Unlock()
	status, answer := http.StatusOK, `{"receipt":9007199254740993}`
	switch {
	case strings.Contains(request, "expired"):
		status, answer = http.StatusPaymentRequired, `{"error":"<b>expired</b>"}`
	case strings.Contains(request, "debit") && s.calls(key) == 1:
		status, answer = http.StatusInternalServerError, `{"error":"try again"}`
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_, _ = io.WriteString(w, answer)
}

// checkOut starts a run of checkoutWorkflow. total is JSON.
func (s *stage) checkOut(ctx context.Context, order, customer int, card, total string) error {
	input := fmt.Sprintf(`{"customer":%d,"card":%q,"total":%s}`, customer, card, total)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, s.events+"/shop/checkout", strings.NewReader(input))
	if err != nil {
		return err
	}
	req.Header = http.Header{"Idempotency-Key": {fmt.Sprint("order-", order)}, "Content-Type": {"application/json"}}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	if resp.Body.Close(); resp.StatusCode != http.StatusAccepted {
		return fmt.Errorf("post order %d: %s", order, resp.Status)
	}
	return nil
}

// checkOutSome starts the nth sample run. Depending on n, a few of the runs fail or wait.
func (s *stage) checkOutSome(ctx context.Context, n int) error {
	card, total := "credit", "40"
	switch {
	case n%7 == 0:
		card = "debit"
	case n%9 == 0:
		card = "expired"
	case n%11 == 0:
		total = "2500"
	case n%97 == 0:
		total = "null"
	}
	return s.checkOut(ctx, 1234+n, 7+n*n%23, card, total)
}
