"""Ctrl-C ends a command at any moment."""

import signal
import sys

import pytest

from flowctl.cli.frame.interrupts import reliable_interrupts


class InterruptedFinalizer:
    def __del__(self) -> None:
        signal.default_int_handler(signal.SIGINT, None)


class FailingFinalizer:
    def __del__(self) -> None:
        raise ValueError("failed")


def test_interrupt_in_a_finalizer_is_raised_before_the_next_call() -> None:
    steps: list[str] = []

    def command() -> None:
        InterruptedFinalizer()
        steps.append("continued")

    with pytest.raises(KeyboardInterrupt), reliable_interrupts():
        command()
    assert steps == []


def test_other_errors_of_finalizers_are_reported_as_before(monkeypatch: pytest.MonkeyPatch) -> None:
    reported: list[type] = []
    monkeypatch.setattr(sys, "unraisablehook", lambda ignored: reported.append(ignored.exc_type))
    with reliable_interrupts():
        FailingFinalizer()
    assert reported == [ValueError]
