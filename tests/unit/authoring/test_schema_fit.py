"""Types that contain themselves are compared once."""

from flowctl.authoring.schema_fit import Schema, misfit


def issue(kind):
    link = {"anyOf": [{"$ref": "#/$defs/Issue"}, {"type": "null"}]}
    fields = {f"link_{number}": link for number in range(10)} | {"id": {"type": kind}}
    return Schema(
        {"$ref": "#/$defs/Issue", "$defs": {"Issue": {"type": "object", "properties": fields}}}
    )


def test_a_type_with_many_links_to_itself():
    assert misfit(issue("integer"), issue("integer")) == ""
    assert (
        misfit(issue("string"), issue("integer"))
        == 'in the field "id": expected integer, got string'
    )
