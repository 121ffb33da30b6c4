package blobstore

import (
	"context"

	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"
)

const acceptEncoding = "Accept-Encoding"

// leaveEncodingUnsigned keeps Accept-Encoding out of the signature. The SDK would sign the header, but Google's servers and some
// proxies rewrite it, so all requests would fail with SignatureDoesNotMatch. No server requires it to be signed.
func leaveEncodingUnsigned(stack *middleware.Stack) error {
	if _, ok := stack.Finalize.Get("Signing"); !ok {
		return nil // without a signing step there is nothing to change
	}
	before := middleware.FinalizeMiddlewareFunc("TakeEncodingAway", withHeader(func(r *smithyhttp.Request) {
		r.Header.Del(acceptEncoding)
	}))
	after := middleware.FinalizeMiddlewareFunc("GiveEncodingBack", withHeader(func(r *smithyhttp.Request) {
		r.Header.Set(acceptEncoding, "identity") // otherwise Go requests gzip, which changes payload lengths
	}))
	if err := stack.Finalize.Insert(before, "Signing", middleware.Before); err != nil {
		return err
	}
	return stack.Finalize.Insert(after, "Signing", middleware.After)
}

// withHeader returns a middleware that lets the given function edit each request before it is sent.
func withHeader(change func(*smithyhttp.Request)) func(
	context.Context, middleware.FinalizeInput, middleware.FinalizeHandler,
) (middleware.FinalizeOutput, middleware.Metadata, error) {
	return func(ctx context.Context, in middleware.FinalizeInput, next middleware.FinalizeHandler) (
		middleware.FinalizeOutput, middleware.Metadata, error,
	) {
		if r, ok := in.Request.(*smithyhttp.Request); ok {
			change(r)
		}
		return next.HandleFinalize(ctx, in)
	}
}
