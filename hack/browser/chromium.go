package main

import (
	"context"
	"os"
	"os/exec"

	"github.com/chromedp/chromedp"
)

// findChromium returns the path of a Chromium on PATH, or "" if there is none.
func findChromium() string {
	for _, name := range []string{"chromium", "chromium-browser", "google-chrome"} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	return ""
}

// browse starts a browser with a fresh profile in the empty directory folder. The browser makes no requests of its own.
func browse(ctx context.Context, path, folder string, tabOptions ...chromedp.ContextOption) (context.Context, context.CancelFunc) {
	options := []chromedp.ExecAllocatorOption{
		chromedp.ExecPath(path), chromedp.UserDataDir(folder), chromedp.Headless, chromedp.DisableGPU,
		chromedp.NoFirstRun, chromedp.WindowSize(1240, 860),
		chromedp.Flag("host-resolver-rules", "MAP *.example 127.0.0.1"),
	}
	for _, flag := range []string{"disable-quic", "disable-background-networking", "disable-component-update", "disable-sync"} {
		options = append(options, chromedp.Flag(flag, true))
	}
	if os.Geteuid() == 0 {
		options = append(options, chromedp.NoSandbox)
	}
	started, stop := chromedp.NewExecAllocator(ctx, options...)
	tab, closeTab := chromedp.NewContext(started, append(tabOptions, chromedp.WithErrorf(func(string, ...any) {}))...)
	return tab, func() { closeTab(); stop() }
}
