"""Tests that the declarations of the tasks are valid, and that every procedure and view can be imported."""

from __future__ import annotations

from importlib import import_module
from typing import Literal, get_args, get_origin, get_type_hints

import pytest

from fabfile import ns
from pvefleet.cli.registry import FUNCTIONS, VIEWS, procedure_class
from pvefleet.core import task_traits
from tests.support.procedures import PROCEDURES


@pytest.mark.parametrize("name", sorted(PROCEDURES))
def test_registered_procedure_class_has_the_name_that_journals_use_to_find_it(name: str) -> None:
    assert procedure_class(name).name == name


@pytest.mark.parametrize("key", sorted(VIEWS | FUNCTIONS))
def test_every_registered_view_and_function_can_be_imported_and_is_callable(key: str) -> None:
    module, _, name = (VIEWS | FUNCTIONS)[key].partition(":")
    assert callable(getattr(import_module(module), name))


def test_every_task_declares_only_allowed_values_and_is_found_by_its_name_and_its_procedures() -> None:
    hints = get_type_hints(task_traits.TaskTraits)
    choices = {trait: get_args(hint) for trait, hint in hints.items() if get_origin(hint) is Literal}

    for task in ns.task_names:
        traits = ns[task].traits
        assert [trait for trait in choices if getattr(traits, trait) not in choices[trait]] == [], task
        assert all(task_traits.traits_of(name) == traits for name in (task, *traits.procedures)), task


def test_a_lookup_before_the_tasks_are_loaded_fails_instead_of_returning_defaults(monkeypatch) -> None:
    monkeypatch.setattr(task_traits, "DECLARED", {})

    with pytest.raises(RuntimeError, match="not loaded"):
        task_traits.traits_of("guest.start")


@pytest.mark.parametrize("name", sorted(PROCEDURES))
def test_the_default_next_commands_of_a_procedure_are_tasks(name: str) -> None:
    traits = procedure_class(name).traits

    assert {task.split()[0] for task in (traits.status_task, traits.next_task) if task} <= set(ns.task_names)


def test_a_task_for_timers_does_not_count_as_the_presence_of_an_operator() -> None:
    unattended = [name for name in ns.task_names if ns[name].unattended]

    assert "snapshot.apply" in unattended
    assert [name for name in unattended if not ns[name].traits.scheduled] == []
