package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"time"

	"github.com/chromedp/chromedp"
)

func main() {
	folder := flag.String("o", "../../docs/pictures", "`FOLDER` for the pictures")
	history := flag.Duration("history", 0, "take the pictures of history instead, after runs for this `TIME`")
	flag.Parse()
	ctx, cancel := context.WithTimeout(context.Background(), *history+5*time.Minute)
	defer cancel()
	if err := takePictures(ctx, *folder, *history); err != nil {
		fmt.Fprintln(os.Stderr, "browser:", err)
		os.Exit(1)
	}
}

// picture describes a screenshot to take.
type picture struct {
	name          string
	at            string // URL fragment to open
	ready         string // CSS selector to wait for
	width, height int64
	scheme        string
}

var pictures = []picture{
	{"page-light.png", "#flows?step=shop/orders-kn-sequence-1", ".details", 1180, 860, "light"},
	{"page-dark.png", "#event?id=order-40&source=/till/4", ".timeline", 1180, 680, "dark"},
}

// historyPictures are taken from a separate dispatcher.
var historyPictures = []picture{
	{"page-run.png", "#event?id=order-1234&task=pay/charge", ".attempts", 1180, 1280, "light"},
	{"page-runs.png", "#runs", ".chart", 1180, 780, "light"},
}

func takePictures(ctx context.Context, to string, history time.Duration) (err error) {
	path := findChromium()
	if path == "" {
		return errors.New("there is no Chromium on PATH")
	}
	folder, err := os.MkdirTemp("", "sidestep-pictures-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(folder)
	dispatcher, err := build(ctx, folder, "dispatcher")
	if err != nil {
		return err
	}
	if history > 0 {
		return pictureHistory(ctx, path, dispatcher, folder, to, history)
	}
	sidecar, err := build(ctx, folder, "sidecar")
	if err != nil {
		return err
	}
	s, err := open(ctx, dispatcher, folder, flows)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.close()) }()
	if err := s.addPod(ctx, sidecar); err != nil {
		return err
	}
	time.Sleep(3 * time.Second) // wait for the dispatcher to reload its files
	trading, endTrade := context.WithCancel(ctx)
	traded := make(chan error, 1)
	go func() { traded <- s.trade(trading) }()
	defer func() { endTrade(); err = errors.Join(err, <-traded) }()
	select {
	case err := <-traded:
		traded <- nil
		return err
	case <-time.After(70 * time.Second): // let traffic run for over a minute, as the page shows the last minute
	}
	return s.takeAll(ctx, path, pictures, to)
}

func pictureHistory(ctx context.Context, chromium, dispatcher, folder, to string, length time.Duration) (err error) {
	s, err := open(ctx, dispatcher, folder, checkoutWorkflow, "--show-payloads")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.close()) }()
	for n, began := 0, time.Now(); time.Since(began) < length; n++ {
		if err := s.checkOutSome(ctx, n); err != nil {
			return err
		}
		busy := 1 + 0.5*math.Sin(time.Since(began).Minutes()/2)
		time.Sleep(time.Duration(float64(time.Second) / busy))
	}
	return s.takeAll(ctx, chromium, historyPictures, to)
}

func (s *stage) takeAll(ctx context.Context, chromium string, pictures []picture, to string) error {
	tab, stop := browse(ctx, chromium, filepath.Join(s.folder, "browser"))
	defer stop()
	for _, p := range pictures {
		if err := p.take(tab, s.page, filepath.Join(to, p.name)); err != nil {
			return fmt.Errorf("%s: %w", p.name, err)
		}
	}
	return nil
}

// trade generates sample traffic, with a few failures, until ctx ends.
func (s *stage) trade(ctx context.Context) error {
	for i, began := 0, time.Now(); ; i++ {
		s.broken.Store(i == 40)
		for _, to := range []struct{ channel, id, kind string }{
			{"shop/orders-kn-sequence-0", "order", "order"},
			{"shop/notify-kn-parallel", "note", "order"},
			{"media/studio-kn-broker", "photo", "picture"},
			{"archive/scan-kn-sequence-0", "page", "picture"},
		} {
			err := s.post(ctx, to.channel, fmt.Sprintf("%s-%d", to.id, i), to.kind, "a lamp")
			if ctx.Err() != nil {
				return nil
			}
			if err != nil {
				return err
			}
		}
		busy := 1 + 0.5*math.Sin(time.Since(began).Seconds()/6)
		time.Sleep(time.Duration(70 / busy * float64(time.Millisecond)))
	}
}

func (p *picture) take(tab context.Context, page, file string) error {
	var png []byte
	actions := []action{
		emulateScheme(p.scheme),
		chromedp.EmulateViewport(p.width, p.height),
		chromedp.Navigate("about:blank"), chromedp.Navigate(page + p.at),
		chromedp.WaitVisible(chromedp.CSS(p.ready)), chromedp.Sleep(300 * time.Millisecond), into(&png, chromedp.CaptureScreenshot()),
	}
	if err := chromedp.Do(tab, actions...); err != nil {
		return err
	}
	return os.WriteFile(file, png, 0o644)
}
