package s3

import (
	"reflect"

	"github.com/gofiber/fiber/v3"
	"github.com/versity/versitygw/s3api"

	"github.com/claudefs/claudefs/cfs"
)

// routerOf returns the router of a versitygw server. versitygw does not export it, and its own HTTP
// server takes no listener, TLS configuration or timeouts.
func routerOf(api *s3api.S3ApiServer) (*fiber.App, error) {
	field := reflect.ValueOf(api).Elem().FieldByName("app")
	if !field.IsValid() || field.Type() != reflect.TypeFor[*fiber.App]() {
		return nil, cfs.Errorf(startOp, cfs.Invalid, "this program was built with an unsupported version of versitygw")
	}
	return (*fiber.App)(field.UnsafePointer()), nil
}
