package router

// Directory is the former name of UserStore.
//
// Deprecated: Use UserStore.
type Directory = UserStore

// Map is the former name of System.
//
// Deprecated: Use System.
type Map = System

// LiveSize returns the logical size of the current keys, without leases.
//
// Deprecated: Use Sizes.
func (r *Router) LiveSize() (size int64) {
	for _, d := range r.routes().local {
		v := d.View()
		size += v.LiveSize()
		v.Close()
	}
	return size
}
