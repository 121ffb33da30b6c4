package manifest

// Snapshot is the content that some files had at one time. Taking it is much quicker than parsing it.
type Snapshot struct {
	Files []File
	// Unrelated names the files that were passed over because they belong to another tool, such as package.json.
	Unrelated []string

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
		for _, file := range s.loading.list(path, o, paths) {
			s.loading.fetch(file, func(name string, data []byte) {
				if file != path && o.isUnrelated(name, data) {
					s.Unrelated = append(s.Unrelated, name)
					s.loading.notice(name, "is passed over: it has no kind, and is no workflow")
				} else {
					s.Files = append(s.Files, File{name, data})
				}
			})
		}
	}
	return s
}

// Parse returns the Set that Load would have returned when the Snapshot was taken. It must be called at most once.
func (s *Snapshot) Parse() (*Set, error) {
	l := s.loading
	l.set.captured = s.options.Partial
	if s.decode(); s.options.Partial {
		l.assumeBrokers()
	}
	return l.finish()
}

func (s *Snapshot) decode() {
	s.loading.env, s.loading.given = s.options.Env, s.options.Services
	for _, f := range s.Files {
		s.loading.read(f.Name, f.Data)
	}
}
