package remote

import "context"

// methodChecked asks a node whether it has finished its check for a rollback.
const methodChecked byte = 115

// RollbackChecked calls Server.RollbackChecked on another node. A failed call counts as false.
func RollbackChecked(ctx context.Context, mesh Mesh, node uint64) bool {
	r, err := ask(ctx, mesh, node, []byte{methodChecked})
	return err == nil && r.bool() && r.done() == nil
}

func (s *Server) rollbackChecked(context.Context, byte, *reader) ([]byte, error) {
	return appendBool([]byte{codeOK}, s.RollbackChecked != nil && s.RollbackChecked()), nil
}
