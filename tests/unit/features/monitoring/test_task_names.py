"""Long names of tasks, and the inputs of Celery tasks, stay readable in narrow panels."""

from flowctl.features.monitoring.views.tasks import shared_beginning
from flowctl.model.calls.values import Value
from flowctl.output.render.calls.activity import _preview


def test_long_names_lose_their_processor_and_module():
    names = ["celery.shop-render_invoice_pdf", "celery.shop-render_page", "celery.other-tasks"]
    assert shared_beginning(names) == "celery.shop-"
    assert shared_beginning([*names, "mail.shop-send"]) == ""
    assert shared_beginning(["tasks.price", "tasks.bill"]) == ""


def test_the_preview_of_an_input_has_only_its_arguments():
    given = Value(b'{"x":179,"$celery":{"task":"shop.render","id":"' + b"a" * 200 + b'"}}')
    assert _preview(given, 20) == "x=179"
