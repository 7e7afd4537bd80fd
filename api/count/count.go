// Package count counts the list elements of a request before it is decoded. An element can take two bytes in a request and
// a hundred in memory, so a limit on the request's size does not bound the decoder. The package is not a public API.
//
// It only guards the decoder. A request with few elements always passes, and gets its error from the usual validation.
package count

import (
	"cmp"
	"errors"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/api/callmux"
	"github.com/latchkey-db/latchkey/keyspace/validate"
	"github.com/latchkey-db/latchkey/lock"
)

// Few is the number of elements that any request may have. Only a valid transaction may have more.
// Lists of numbers do not count, because they need at most eight times their encoded size.
const Few = 4096

// errMalformed ends a count. The decoder fails at the same place or earlier, and reports the cause.
var errMalformed = errors.New("malformed message")

// source is an encoded message.
type source interface {
	// fields calls visit for each known field of the current message that holds a string, bytes or a message, and for each
	// element of such a list. filled is false for an empty string. If visit calls fields, that reads the field's message.
	fields(d protoreflect.MessageDescriptor, visit func(f protoreflect.FieldDescriptor, filled bool) error) error
}

var txnType = (*pb.TxnRequest)(nil).ProtoReflect().Descriptor()

// counter is the state of one count.
type counter struct {
	from     source
	elements int
	// fault is the reason why the transaction is invalid, or nil.
	fault error
}

// elements returns the number of a message's elements, or the error of a message that has too many.
func elements(from source, d protoreflect.MessageDescriptor, maxTxnOps int) (int, error) {
	c := &counter{from: from}
	var err error
	if d == txnType {
		_, err = c.txn(maxTxnOps, 0)
		if c.elements > Few && c.fault != nil {
			err = c.fault
		}
	} else {
		err = c.flat(d)
	}
	if errors.Is(err, errMalformed) {
		err = nil
	}
	return c.elements, err
}

// flat counts a message whose lists are all at the top level. Only the calls of a batch have lists of their own. Each
// call must get its own error, and the batch's small size bounds them.
func (c *counter) flat(d protoreflect.MessageDescriptor) error {
	return c.from.fields(d, func(f protoreflect.FieldDescriptor, _ bool) error {
		if f.IsList() {
			c.elements++
		}
		if c.elements > Few {
			return tooLong(f)
		}
		return nil
	})
}

// tooLong returns the error for a list with more than Few elements. It is that of the list's validation, if there is one.
func tooLong(f protoreflect.FieldDescriptor) error {
	switch f.FullName() {
	case "latchkey.v1.AcquireRequest.keys":
		return lock.ErrNameCount
	case "latchkey.v1.CallBatch.calls":
		return callmux.ErrTooManyCalls
	case "etcdserverpb.MemberAddRequest.peerURLs", "etcdserverpb.MemberUpdateRequest.peerURLs":
		return apierr.ErrMemberBadURLs
	}
	return &lock.FieldError{Field: string(f.Name()), Reason: fmt.Sprintf("must not have more than %d elements", Few)}
}

// txn counts a transaction, and returns how much of --max-txn-ops it needs: its longest list, plus the largest need of a
// nested transaction. budget is what its parents have left so far.
func (c *counter) txn(budget, depth int) (need int, err error) {
	if depth > protowire.DefaultRecursionLimit {
		return 0, errMalformed
	}
	var lengths [3]int
	var longest, nested int
	check := func() error {
		if longest+nested > budget {
			c.fault = validate.ErrTooManyOps
		}
		// After any other fault the count goes on, because etcd reports too many operations first.
		if c.elements > Few && errors.Is(c.fault, validate.ErrTooManyOps) {
			return c.fault
		}
		return nil
	}
	err = c.from.fields(txnType, func(f protoreflect.FieldDescriptor, _ bool) error {
		c.elements++
		lengths[f.Index()]++
		longest = max(longest, lengths[f.Index()])
		if err := check(); err != nil {
			return err
		}
		if f.Name() == "compare" {
			keyed, err := c.hasKey(f.Message())
			c.require(keyed || err != nil, validate.ErrEmptyKey)
			return err
		}
		need, err := c.operation(f.Message(), budget-longest, depth)
		nested = max(nested, need)
		return cmp.Or(err, check())
	})
	return longest + nested, err
}

// operation counts an operation, and returns the need of its transaction, or 0.
func (c *counter) operation(d protoreflect.MessageDescriptor, budget, depth int) (need int, err error) {
	var given, complete bool
	err = c.from.fields(d, func(f protoreflect.FieldDescriptor, _ bool) (err error) {
		keyed := true
		if f.Message() == txnType {
			need, err = c.txn(budget, depth+1)
		} else {
			keyed, err = c.hasKey(f.Message())
		}
		given, complete = true, complete || keyed
		return err
	})
	if err == nil {
		c.require(given, validate.ErrEmptyOp)
		c.require(complete, validate.ErrEmptyKey)
	}
	return need, err
}

// hasKey reports whether a comparison, range, put or deletion has a key. It does not look after a fault.
func (c *counter) hasKey(d protoreflect.MessageDescriptor) (bool, error) {
	if c.fault != nil {
		return true, nil //nolint:nilerr // the caller reports the first fault after counting
	}
	keyed := false
	err := c.from.fields(d, func(f protoreflect.FieldDescriptor, filled bool) error {
		keyed = keyed || filled && f.Name() == "key"
		return nil
	})
	return keyed, err
}

// require records the first fault.
func (c *counter) require(ok bool, fault error) {
	if !ok && c.fault == nil {
		c.fault = fault
	}
}

// counted reports whether a field's values may be elements or contain some.
func counted(f protoreflect.FieldDescriptor) bool {
	return f != nil && (f.Kind() == protoreflect.MessageKind || f.Kind() == protoreflect.StringKind || f.Kind() == protoreflect.BytesKind)
}
