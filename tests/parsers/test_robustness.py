"""Test that for any input, a parser either raises ParseError or returns only values that the input contains.

A parser must never raise another exception or substitute a default.
"""

from __future__ import annotations

import json
import random
from collections import Counter

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

import parsers
from parsers.errors import ParseError
from tests.parsers.cases import Case, valid_cases
from tests.parsers.check import conforms, hints, invented_values, leaves
from tests.parsers.mutate import HOSTILE, Mutation, mutated, random_mutations, some_mutations, translated

ACCEPTS_EMPTY_INPUT = {
    "corosync_qnetd_tool": "a QNetd server without clusters prints nothing",
    "manager_status": "the file of a cluster that never used HA is empty",
    "pct_list": "a node without containers prints nothing",
    "qm_list": "a node without VMs prints nothing",
    "journal_json": "a journal query without matches prints nothing",
    "task_index": "a node without tasks has an empty file",
    "zfs_list": "a pool without snapshots prints nothing",
}

ACCEPTS_BLANK_INPUT = {
    "guest_conf": "a guest's configuration file may be empty",
    "ha_groups_cfg": "the file is empty in a cluster without HA groups",
    "ha_resources_cfg": "the file is empty in a cluster without HA resources",
    "ha_rules_cfg": "the file is empty in a cluster without HA rules",
    "replication_cfg": "the file is empty in a cluster without replication jobs",
    "storage_cfg": "the default storage exists even without the file",
    "task_log": "the log of a task that has just started is empty",
}

FREE_TEXT = {"task_log": "a task may print anything; without a final status line, it has not succeeded"}

ERROR_MESSAGES = (
    "please run as root\n",
    "ipcc_send_rec[1] failed: Connection refused\nUnable to load access control list: Connection refused\n",
    "cat: /etc/pve/x: No such file or directory\n",
    "cat: /etc/pve/x: Transport endpoint is not connected\n",
    "timeout: failed to run command 'qm': No such file or directory\n",
    "bash: line 1: corosync-quorumtool: command not found\n",
    "sh: 1: qm: not found\n",
    "Cannot initialize CMAP service\n",
    "Could not initialize corosync configuration API error 2\n",
    "Failed to initialize the cmap API. Error CS_ERR_LIBRARY\n",
    "Error: Corosync config '/etc/pve/corosync.conf' does not exist - is this node part of a cluster?\n",
    "Configuration file 'nodes/pve01/qemu-server/999.conf' does not exist\n",
    "400 Parameter verification failed.\nsid: invalid format\n",
    "corosync-qdevice-tool: Can't connect to QDevice socket (is QDevice running?): No such file or directory\n",
    "cfs-lock 'file-replication_cfg' error: no quorum!\n",
    "pve configuration filesystem (pmxcfs) not mounted\n",
    "Killed\n",
    "null\n",
    "[]\n",
)

every_parser = pytest.mark.parametrize("parser", parsers.names())
every_case = pytest.mark.parametrize("case", valid_cases(), ids=str)


def parse_and_validate(parser: str, text: str) -> object | None:
    """Parse *text*, validate the result's types and values, and return it. Return None if the parser rejects *text*."""
    module = parsers.get(parser)
    try:
        record = module.read(text)
        result = module.parse(text)
    except ParseError as refusal:
        return check_refusal(parser, text, refusal)
    assert conforms(record, hints(module.read)["return"]), record
    json.dumps(result, allow_nan=False)
    assert invented_values(module, result, text) == []
    return result


def check_refusal(parser: str, text: str, refusal: ParseError) -> None:
    """Assert that the error has the parser's name, a reason, a valid line number and a short excerpt."""
    assert refusal.parser == parser
    assert refusal.reason
    assert 0 <= refusal.line <= len(text.split("\n"))
    assert len(refusal.excerpt) <= 200


@every_parser
@pytest.mark.parametrize("text", ["", "\n", " \n\t\n", "\r\n"], ids=repr)
def test_parser_rejects_blank_input_unless_its_source_can_be_empty(parser: str, text: str) -> None:
    module = parsers.get(parser)
    if parser in ACCEPTS_BLANK_INPUT or (parser in ACCEPTS_EMPTY_INPUT and text == ""):
        assert not any(str(leaf).strip() for leaf in leaves(module.parse(text)) if leaf)
    else:
        with pytest.raises(ParseError):
            module.read(text)


@pytest.mark.slow
@every_parser
@pytest.mark.parametrize("text", ERROR_MESSAGES, ids=lambda text: text[:30])
def test_parser_does_not_mistake_an_error_message_for_valid_output(parser: str, text: str) -> None:
    if parser in FREE_TEXT and not text.startswith(("cat:", "timeout:")):
        assert parsers.get(parser).read(text).status is None
        return
    with pytest.raises(ParseError):
        parsers.get(parser).read(text)


@pytest.mark.slow
@every_case
def test_parser_rejects_truncated_output_or_returns_a_subset_of_the_full_result(case: Case) -> None:
    absent = ["None", "False", "''"] * 9
    complete = Counter([*map(repr, leaves(case.module.parse(case.text))), *absent])
    lines = case.text.splitlines(keepends=True)
    for kept in range(0, len(lines), 1 + len(lines) // 40):
        result = parse_and_validate(case.parser, "".join(lines[:kept]))
        if result is not None:
            added = Counter(map(repr, leaves(result))) - complete
            assert [leaf for leaf in added if not any(longer.startswith(leaf.rstrip("'")) for longer in complete)] == []


@every_case
def test_parser_result_is_the_same_with_windows_line_endings(case: Case) -> None:
    assert parsed_json(case, case.text.replace("\n", "\r\n")) == parsed_json(case, case.text)


@every_case
def test_parser_result_is_the_same_without_the_final_newline(case: Case) -> None:
    if not case.text.endswith("\n\n"):
        assert parsed_json(case, case.text.removesuffix("\n")) == parsed_json(case, case.text)


@every_case
def test_parser_rejects_translated_output_or_returns_only_values_from_the_input(case: Case) -> None:
    parse_and_validate(case.parser, translated(case.text))


@pytest.mark.slow
@every_parser
def test_parser_rejects_hostile_tokens_or_returns_only_values_from_the_input(parser: str) -> None:
    # Use the longest fixture under 1500 characters, or else the shortest. A longer text would only add run time.
    texts = sorted((case.text for case in valid_cases(parser)), key=len)
    words = ([text for text in texts if len(text) < 1500] or texts[:1])[-1].split(" ")
    for position in range(0, len(words), max(1, len(words) // 12)):
        for hostile in HOSTILE:
            parse_and_validate(parser, " ".join([*words[:position], hostile, *words[position + 1 :]]))


@pytest.mark.sweep
@every_parser
def test_parser_rejects_randomly_mutated_output_or_returns_only_values_from_it(parser: str, mutations: int) -> None:
    texts = [case.text for case in valid_cases(parser)]
    rng = random.Random(parser)
    for _ in range(mutations // len(parsers.names())):
        parse_and_validate(parser, mutated(rng.choice(texts), random_mutations(rng)))


@pytest.mark.slow
@every_parser
def test_hypothesis_finds_no_mutation_that_makes_a_parser_crash_or_invent_values(parser: str) -> None:
    @settings(suppress_health_check=[HealthCheck.too_slow])
    @given(st.sampled_from([case.text for case in valid_cases(parser)]), some_mutations())
    def holds(text: str, steps: list[Mutation]) -> None:
        parse_and_validate(parser, mutated(text, steps))

    holds()


@pytest.mark.slow
@every_parser
def test_parser_rejects_arbitrary_text_or_returns_only_values_from_it(parser: str) -> None:
    @given(st.text())
    def holds(text: str) -> None:
        parse_and_validate(parser, text)

    holds()


def parsed_json(case: Case, text: str) -> str:
    return json.dumps(case.module.parse(text)).replace("\\r", "")
