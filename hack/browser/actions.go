package main

import (
	"context"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
)

// action is one step in the browser.
type action = chromedp.Action[chromedp.Void]

// into turns read into an action that stores its value in result, because chromedp.Do takes only actions without a value.
func into[T any](result *T, read chromedp.Action[T]) action {
	return chromedp.Func(func(ctx context.Context, tab *chromedp.Target) (err error) {
		*result, err = read(ctx, tab)
		return err
	})
}

// protocolCall sends a command of the DevTools protocol.
func protocolCall[P, R any](command cdp.Command[P, R], params P) action {
	return chromedp.Func(func(ctx context.Context, tab *chromedp.Target) error {
		_, err := cdp.Call(ctx, tab, command, params)
		return err
	})
}

// emulateScheme chooses the "light" or "dark" scheme, and turns animations off.
func emulateScheme(scheme string) action {
	return protocolCall(emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{
		{Name: "prefers-color-scheme", Value: scheme}, {Name: "prefers-reduced-motion", Value: "reduce"},
	}})
}
