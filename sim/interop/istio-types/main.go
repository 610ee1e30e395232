// Command istio-types reads a JSON value from standard input as a message of istio.io/api.
//
//	istio-types istio.mesh.v1alpha1.MeshConfig
//
// It fails for an unknown field, and for a value of the wrong type. Istio itself ignores an unknown field of its
// MeshConfig, so a misspelt one would go unnoticed there.
package main

import (
	"fmt"
	"io"
	"os"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	_ "istio.io/api/mesh/v1alpha1"
	_ "istio.io/api/networking/v1alpha3"
	_ "istio.io/api/security/v1beta1"
)

func main() {
	if err := check(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func check(arguments []string) error {
	if len(arguments) != 1 {
		return fmt.Errorf("found %d arguments, expected the full name of one message", len(arguments))
	}
	kind, err := protoregistry.GlobalTypes.FindMessageByName(protoreflect.FullName(arguments[0]))
	if err != nil {
		return fmt.Errorf("cannot find the message %s: %w", arguments[0], err)
	}
	text, err := io.ReadAll(os.Stdin)
	if err != nil {
		return fmt.Errorf("cannot read standard input: %w", err)
	}
	// The types' own UnmarshalJSON would skip unknown fields.
	return protojson.Unmarshal(text, kind.New().Interface())
}
