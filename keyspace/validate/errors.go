package validate

// InvalidError is the fault of a request.
type InvalidError string

// The faults of requests.
const (
	ErrEmptyKey          InvalidError = "the key is empty"
	ErrEmptyOp           InvalidError = "an operation of the transaction has no request"
	ErrValueProvided     InvalidError = "a put with ignore_value has a value"
	ErrLeaseProvided     InvalidError = "a put with ignore_lease has a lease"
	ErrTooManyOps        InvalidError = "the transaction has too many operations"
	ErrDuplicateKey      InvalidError = "the transaction writes a key twice"
	ErrInvalidSortOption InvalidError = "the sort option is unknown"
	ErrRequestTooLarge   InvalidError = "the request is too large"
	ErrStreamSort        InvalidError = "a streamed range has a custom sort order"
	ErrStreamFilter      InvalidError = "a streamed range has a revision filter"
)

// Error names the fault.
func (e InvalidError) Error() string { return "validate: " + string(e) }
