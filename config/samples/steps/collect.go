package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	cloudevents "github.com/cloudevents/sdk-go/v2"
)

// collector writes each event's data to a file named after the event ID, so a duplicate event creates no second file.
type collector struct{ folder string }

func (c *collector) step(_ context.Context, _ string, in cloudevents.Event) (outcome, error) {
	path := filepath.Join(c.folder, fileName(in))
	if err := c.write(path, in.Data()); err != nil {
		return outcome{}, fmt.Errorf("collect: %w", err)
	}
	out := outcome{note: path, file: path, bytes: len(in.Data())}
	if code, ok := in.Extensions()["knativeerrorcode"]; ok {
		out.note += fmt.Sprint(" after code ", code)
	}
	return out, nil
}

// write writes to a temporary file and renames it, so that readers never see a partial file.
func (c *collector) write(path string, data []byte) error {
	if err := os.MkdirAll(c.folder, 0o750); err != nil {
		return err
	}
	f, err := os.CreateTemp(c.folder, ".collecting-*")
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	if closed := f.Close(); err == nil {
		err = closed
	}
	if err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		_ = os.Remove(f.Name()) // best effort: err is the failure to report
	}
	return err
}

// fileName builds a file name from the event's subject and ID. Both are untrusted, so they are sanitized to prevent path traversal.
func fileName(in cloudevents.Event) string {
	const most = 60
	clean := func(s string) string {
		s = strings.Map(func(r rune) rune {
			switch {
			case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9', r == '-', r == '_':
				return r
			}
			return '-'
		}, s)
		return s[:min(len(s), most)]
	}
	name := clean(in.ID())
	if subject := clean(in.Subject()); subject != "" {
		name = subject + "-" + name
	}
	switch data := in.Data(); {
	case bytes.HasPrefix(data, pngMagic):
		return name + ".png"
	case bytes.HasPrefix(data, jpegMagic):
		return name + ".jpg"
	}
	return name + ".bin" // not a picture; dead letters are collected too, and may contain anything
}
