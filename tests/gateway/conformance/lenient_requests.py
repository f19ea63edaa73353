"""A hook for Schemathesis: the node may differ from its schemas where the manual says so.

It may accept null for an optional field, an empty list for an empty object, and diagnostics of any
shape. It may refuse a request for a rule that OpenAPI cannot express.
"""

import jsonschema_rs
import msgpack_answers  # noqa: F401 - It registers its hooks.
import schemathesis
from schemathesis.core.failures import AcceptedNegativeData
from schemathesis.openapi.checks import RejectedPositiveData

URL_MAX = 8_190  # A schema cannot limit the length of all parameters together.
TOO_WIDE = b"does not fit into 64 bits"  # The schema of "any value" has no bounds.
DIAGNOSTICS = {"error": "text", "exception": {}}
# For an operation, a part of the error: which tasks exist, and a rule between query parameters.
INEXPRESSIBLE = {
    "POST /messages/{name}": "a dependency must exist",
    "GET /tasks/{id}/resume-preview": "discard needs from, and keep_keys: false",
    # With this rule beside the one on filters, Schemathesis can no longer generate a body.
    "POST /tasks/resume": "alone: needs children or parent",
    "POST /tasks/retry": "alone: needs children or parent",
}


def as_meant(value, schema, components):
    """*value* in the form that *schema* describes."""
    if "$ref" in schema:
        return as_meant(value, components["schemas"][schema["$ref"].rpartition("/")[2]], components)
    if "anyOf" in schema:
        return as_meant(value, schema["anyOf"][0], components)
    if value == [] and schema.get("type") == "object":
        return {}
    if isinstance(value, list):
        return [as_meant(item, schema.get("items", {}), components) for item in value]
    if not isinstance(value, dict):
        return value
    fields, meant = schema.get("properties", {}), {}
    for name, inner in value.items():
        field = fields.get(name) or schema.get("additionalProperties") or {}
        is_optional = name in fields.keys() - schema.get("required", ())
        if inner is None and is_optional and not jsonschema_rs.is_valid(field, None):
            continue
        is_diagnostic = name in DIAGNOSTICS and "exception" in fields
        meant[name] = DIAGNOSTICS[name] if is_diagnostic else as_meant(inner, field, components)
    return meant


@schemathesis.hook
def filter_failure(_context, failure, case, response):
    if isinstance(failure, RejectedPositiveData) and len(response.request.path_url) > URL_MAX:
        return b"the request line or a header is too long" not in response.content
    if isinstance(failure, RejectedPositiveData) and TOO_WIDE in response.content:
        return False
    if isinstance(failure, RejectedPositiveData) and failure.operation in INEXPRESSIBLE:
        return INEXPRESSIBLE[failure.operation].encode() not in response.content
    if not isinstance(failure, AcceptedNegativeData):
        return True
    body = case.operation.definition.raw.get("requestBody")
    if body is None:
        return True
    components = case.operation.schema.raw_schema["components"]
    schema = body["content"]["application/json"]["schema"]
    meant = as_meant(case.body, schema, components)
    is_valid = jsonschema_rs.is_valid({**schema, "components": components}, meant)
    return meant == case.body or not is_valid
