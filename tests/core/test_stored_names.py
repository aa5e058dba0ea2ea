"""A field or class that declares its stored name can be renamed without changing documents, journals or schemas."""

import json
from dataclasses import dataclass, field

import pytest
from pydantic import TypeAdapter

from pvefleet.cli.views.json_output import document
from pvefleet.core.stored_names import kind_name, stored_as, stored_keys, stored_kind
from pvefleet.engine.codec import BadJournal, decode, encode


@dataclass(frozen=True, slots=True)
class Guest:
    outcome: str = field(metadata=stored_as("fate"))


@stored_kind("OldReport")
@dataclass(frozen=True, slots=True)
class Report:
    guests: tuple[Guest, ...]
    notes: tuple[str, ...] = field(default=(), metadata=stored_as("told"))
    exit_code: int = 0


REPORT = Report((Guest("recovered"),), ("note",))
STORED = {"guests": [{"fate": "recovered"}], "told": ["note"], "exit_code": 0}


def test_json_document_uses_the_stored_keys_and_kind_instead_of_the_python_names():
    head = {"kind": "OldReport", "version": 1, "cluster": "", "taken_at": "", "findings": []}
    assert json.loads("".join(document(REPORT))) == head | STORED


def test_a_journal_is_written_and_read_with_the_stored_keys():
    assert encode(REPORT) == STORED
    assert decode(Report, STORED) == REPORT
    assert decode(Report, {"guests": []}) == Report(())


@pytest.mark.parametrize(("data", "message"), [({"outcome": "recovered"}, "newer.*outcome"), ({}, "'fate' is missing")])
def test_a_journal_with_the_python_name_or_without_the_key_is_refused(data, message):
    with pytest.raises(BadJournal, match=message):
        decode(Guest, data)


def test_json_schema_uses_the_stored_keys_instead_of_the_field_names():
    assert list(TypeAdapter(Report).json_schema(mode="serialization")["properties"]) == list(STORED)


def test_report_subclass_does_not_inherit_the_stored_kind_of_its_base_class():
    class Detailed(Report):
        pass

    assert kind_name(Detailed) == "Detailed"


def test_two_dataclass_fields_with_the_same_stored_key_raise_a_type_error():
    @dataclass
    class Ambiguous:
        fate: str
        outcome: str = field(metadata=stored_as("fate"))

    with pytest.raises(TypeError, match="same key"):
        stored_keys(Ambiguous)
