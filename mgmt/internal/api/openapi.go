package api

import (
	"encoding/json"
	"net/http"
	"reflect"
	"strings"

	"github.com/claudefs/claudefs/mgmt/internal/apidoc"
	"github.com/claudefs/claudefs/mgmt/internal/audit"
	"github.com/claudefs/claudefs/mgmt/internal/deleted"
	"github.com/claudefs/claudefs/mgmt/internal/index"
	"github.com/claudefs/claudefs/mgmt/internal/load"
	"github.com/claudefs/claudefs/mgmt/internal/query"
)

type object = apidoc.Object

const apiDescription = `The HTTP API of "cfs mgmt". Documents are those of "cfs admin --json", except that inode numbers and ` +
	`session IDs are always strings. A byte of a name that is not valid UTF-8 appears as \xNN. ` +
	`Responses may gain fields, and requests must not have unknown ones.`

// schemaNames renames the types whose names are ambiguous outside their packages.
var schemaNames = map[reflect.Type]string{
	reflect.TypeFor[index.Status]():   "IndexStatus",
	reflect.TypeFor[deleted.Result](): "DeletedResult",
	reflect.TypeFor[deleted.Record](): "DeletedRecord",
	reflect.TypeFor[deleted.Gap]():    "DeletedGap",
	reflect.TypeFor[audit.Entry]():    "AuditEntry",
	reflect.TypeFor[load.History]():   "LoadHistory",
	reflect.TypeFor[load.Sample]():    "LoadSample",
	reflect.TypeFor[query.Result]():   "QueryResult",
	reflect.TypeFor[query.Column]():   "QueryColumn",
}

// OpenAPI returns the description of all routes, as indented JSON.
func OpenAPI() ([]byte, error) {
	schemas := &apidoc.Schemas{Names: schemaNames}
	failure := object{"description": "An error.", "content": content(jsonType, schemas.Of(reflect.TypeFor[Error]()))}
	paths := object{}
	for _, r := range Routes() {
		paths[r.Path] = object{strings.ToLower(r.Method): r.describe(schemas)}
	}
	doc, err := json.MarshalIndent(object{
		"openapi":  "3.0.3",
		"info":     object{"title": "ClaudeFS management API", "version": "1", "description": apiDescription},
		"security": []object{{"token": []string{}}},
		"paths":    paths,
		"components": object{
			"schemas":         schemas.Components(),
			"responses":       object{"Error": failure},
			"securitySchemes": object{"token": object{"type": "http", "scheme": "bearer"}},
		},
	}, "", "\t")
	return append(doc, '\n'), err
}

func serveOpenAPI(c *call) ([]byte, error) { return c.openAPI() }

func content(mediaType string, schema object) object {
	return object{mediaType: object{"schema": schema}}
}

// describe returns the route's OpenAPI operation.
func (r *Route) describe(schemas *apidoc.Schemas) object {
	var response object
	switch mediaType, _, _ := strings.Cut(r.contentType, ";"); mediaType {
	case "":
		response = content(jsonType, schemas.Of(r.out))
	case jsonType:
		response = content(jsonType, object{"type": "object"})
	default:
		response = content(mediaType, object{"type": "string"})
	}
	op := object{
		"operationId": strings.NewReplacer("/", "_", ".", "_").Replace(strings.Trim(strings.TrimPrefix(r.Path, Prefix), "/")),
		"summary":     r.summary,
		"description": "Needs " + r.Access.String() + ".",
		"responses": object{
			"200":     object{"description": "Success.", "content": response},
			"default": object{"$ref": "#/components/responses/Error"},
		},
	}
	if r.Access == Public {
		op["security"] = []object{}
	}
	if r.Method == http.MethodPost {
		op["requestBody"] = object{"required": true, "content": content(jsonType, schemas.Of(r.in))}
	} else if parameters := schemas.Parameters(r.in); len(parameters) > 0 {
		op["parameters"] = parameters
	}
	return op
}
