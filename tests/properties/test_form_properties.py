"""Forms show any network so that each text, typed again, changes nothing."""

import pytest
from hypothesis import HealthCheck, given, settings

from flowctl.features.editor.rules.form import fields, set_text, with_settings
from flowctl.features.editor.rules.form_document import Path
from flowctl.model.networks.flow import NetworkSpec
from tests.properties.test_recipe_roundtrip import networks


@pytest.mark.slow
@settings(deadline=None, max_examples=20, suppress_health_check=[HealthCheck.too_slow])
@given(networks())
def test_accepting_the_text_of_each_field_changes_nothing(spec: NetworkSpec) -> None:
    places: list[Path] = [()]
    typed = []
    for path in places:
        for field in fields(spec, path):
            if field.text and field.has_form:
                places.append((*path, field.name))
            if field.text and field.is_typed:
                typed.append(set_text(spec, path, field, field.text))
    assert with_settings(spec, typed) == spec
