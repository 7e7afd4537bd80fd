package config

// FlagNames returns the flags that have an effect, with their dashes, for shell completion.
func FlagNames() []string {
	var names []string
	for _, g := range newConfig().groups() {
		for _, o := range g.options {
			if !o.fileOnly && g.title != obsolete && o.idle == "" && o.absent == "" {
				names = append(names, "--"+o.name)
			}
		}
	}
	return names
}
