"""Tests that every entry in the registries of procedures and views can be imported."""

from __future__ import annotations

from importlib import import_module

import pytest

from pvefleet.app.registry import PROCEDURES, VIEWS, procedure_class


@pytest.mark.parametrize("name", sorted(PROCEDURES))
def test_registered_procedure_class_has_the_name_that_journals_use_to_find_it(name: str) -> None:
    assert procedure_class(name).name == name


@pytest.mark.parametrize("report", sorted(VIEWS))
def test_registered_view_of_every_report_can_be_imported_and_is_callable(report: str) -> None:
    module, _, name = VIEWS[report].partition(":")
    assert callable(getattr(import_module(module), name))
