package datadir

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
)

var errChecksum = errors.New("its checksum is wrong")

// storedIdentity is the content of node.json. One changed letter of "whole" would make a node discard its data as
// an interrupted first start. Earlier releases ignore the checksum, and drop it if they write the file.
type storedIdentity struct {
	Identity

	// Checksum is the CRC-32 of the compact encoding of Identity.
	Checksum string `json:"checksum,omitempty"`
}

func (id *Identity) checksum() (string, error) {
	b, err := json.Marshal(id)
	return fmt.Sprintf("%08x", crc32.ChecksumIEEE(b)), err
}

func (id *Identity) encode() ([]byte, error) {
	sum, err := id.checksum()
	if err != nil {
		return nil, err
	}
	b, err := json.MarshalIndent(storedIdentity{*id, sum}, "", "  ")
	return append(b, '\n'), err
}

// decodeIdentity decodes node.json, and reports whether it has a checksum. It does not verify a later format.
func decodeIdentity(b []byte) (id Identity, checked bool, err error) {
	var stored storedIdentity
	if err := json.Unmarshal(b, &stored); err != nil {
		return id, false, err
	}
	if stored.Format > cappedFormat {
		return stored.Identity, true, nil
	}
	strict := json.NewDecoder(bytes.NewReader(b))
	strict.DisallowUnknownFields()
	if err := strict.Decode(&stored); err != nil {
		return id, false, err
	}
	sum, err := stored.checksum()
	if err == nil && stored.Checksum != "" && stored.Checksum != sum {
		err = errChecksum
	}
	return stored.Identity, stored.Checksum != "", err
}
