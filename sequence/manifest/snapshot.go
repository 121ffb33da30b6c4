package manifest

// Snapshot is the content that some files had at one time. Taking it is much quicker than parsing it.
type Snapshot struct {
	Files []File

	options Loader
	loading *loading
}

// File is one file of a Snapshot.
type File struct {
	Name string
	Data []byte
}

// Snapshot reads the same files as Load. Read errors are reported later, by Snapshot.Parse.
func (o Loader) Snapshot(paths []string) *Snapshot {
	s := &Snapshot{options: o, loading: newLoading()}
	for _, path := range paths {
		for _, file := range s.loading.list(path) {
			s.loading.fetch(file, func(name string, data []byte) { s.Files = append(s.Files, File{name, data}) })
		}
	}
	return s
}

// Parse returns the Set that Load would have returned when the Snapshot was taken. It must be called at most once.
func (s *Snapshot) Parse() (*Set, error) {
	l := s.loading
	l.env, l.set.captured = s.options.Env, s.options.Partial
	for _, f := range s.Files {
		l.read(f.Name, f.Data)
	}
	if s.options.Partial {
		l.assumeBrokers()
	}
	return l.finish()
}
