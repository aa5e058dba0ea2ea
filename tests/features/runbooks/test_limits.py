"""An oversized or deeply nested runbook is refused in one line, and the other runbooks are still listed."""

from __future__ import annotations

import os
import tracemalloc
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.features.runbooks.filling import templates_for
from pvefleet.features.runbooks.front_matter import parse_front_matter
from pvefleet.features.runbooks.lint import sample_values
from pvefleet.features.runbooks.list_show_print_command import list_runbooks
from pvefleet.features.runbooks.runbook import Piece, RunbookError
from pvefleet.features.runbooks.templates import Templates
from pvefleet.transport.environment import Environment
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World
from tests.support.runbooks import FRONT_MATTER, fill_test_runbook, parse_test_runbook, with_a_dead_node

NESTED, OPERATIONS, SIZE = "nested too deeply", "template operations", "1,000,000 characters"


def templates() -> Templates:
    return templates_for(parse_test_runbook("## a\n"), sample_values("lab", fleet_of(World(3)).entries), str)


def doubled(expression: str, start: str) -> str:
    loop = f"{{% for n in range(28) %}}{{% set ns.v = {expression} %}}{{% endfor %}}"
    return f"{{% set ns = namespace(v={start}) %}}{loop}"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("template", "reason"),
    [
        ("{% macro m() %}{{ m() }}{% endmacro %}{{ m() }}", NESTED),
        ("{{ " + "(" * 200 + "1" + ")" * 200 + " }}", NESTED),
        ("{% for n in [1] %}" * 30 + "{% endfor %}" * 30, NESTED),
        ("{% for a in range(3000) %}{% for b in range(3000) %}{% endfor %}{% endfor %}", OPERATIONS),
        ("{% set r = range(3000) %}{% for a in r %}{% for b in r if false %}{% endfor %}{% endfor %}", OPERATIONS),
        ("{% macro m(n) %}{{ m(n - 1) ~ m(n - 1) if n else '' }}{% endmacro %}{{ m(18) }}", OPERATIONS),
        ("{{ 9 ** (9 ** 6) }}", "bits"),
        ("{{ 'x' * 10 ** 8 }}", SIZE),
        ("{{ 10 ** 7 * [1] }}", SIZE),
        ("{{ 'x' | center(100000000) }}", SIZE),
        ("{{ 'x'.ljust(100000000) }}", SIZE),
        ("{{ '%100000000d' % 1 }}", SIZE),
        ("{{ '%*d' | format(100000000, 1) }}", SIZE),
        ("{{ '{:100000000}'.format(1) }}", SIZE),
        ("{{ ('x' * 10000) | replace('x', 'y' * 10000) }}", SIZE),
        ("{{ range(1000) | map('string') | join('y' * 100000) }}", SIZE),
        ("{{ ('y' * 10000).join('x' * 10000) }}", SIZE),
        ("{{ [1] | batch(10000000, 0) | list }}", SIZE),
        (doubled("ns.v ~ ns.v", "'x'"), "exceeds the limit"),
        (doubled("[ns.v, ns.v]", "1"), "exceeds the limit"),
    ],
    ids=lambda text: text[:50],
)
def test_expensive_runbook_template_is_refused_before_it_uses_much_memory(template: str, reason: str) -> None:
    limited = templates()
    tracemalloc.start()
    try:
        with pytest.raises(RunbookError, match=f"^own.md: line 9: .*{reason}.*$"):
            limited.text(Piece(template, 9))
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()

    assert peak < 20_000_000


@pytest.mark.slow
def test_runbook_step_repeated_20000_times_is_refused_for_exceeding_the_template_operation_limit() -> None:
    with pytest.raises(RunbookError, match=OPERATIONS):
        fill_test_runbook(parse_test_runbook("## a\n- each: n in range(20000)\n- human: Wait.\n"))


@pytest.mark.parametrize(
    ("template", "text"),
    [
        ("{{ '%03d' % 7 }} {{ '{:>3}'.format(1) }} {{ '%d' | format(10 ** 12) }}", "007   1 1000000000000"),
        ("{{ nodes | map(attribute='name') | join('+') | replace('pve', '') }}", "01+02+03"),
        ("{% for a, b in [(1, 2)] %}{{ a + b }}{{ loop.last }}{% endfor %} {{ 1.5 * 2 }}", "3True 3.0"),
        ("{{ missing | default(2 ** 40) }} {{ missing is defined }} {{ 1 in [1] }}", "1099511627776 False True"),
        ("{% set ns = namespace(n=0) %}{% for g in guests %}{% set ns.n = ns.n + 1 %}{% endfor %}{{ ns.n }}", "6"),
    ],
)
def test_ordinary_runbook_templates_render_within_the_resource_limits(template: str, text: str) -> None:
    assert templates().text(Piece(template), "plain") == text


def test_deeply_nested_markdown_in_a_runbook_is_an_error_instead_of_being_ignored() -> None:
    with pytest.raises(RunbookError, match=f"line 8: .*{NESTED}"):
        parse_test_runbook("## a\n" + "> " * 30 + "- before: quorum(nodes)\n")


def test_runbook_parser_accepts_lists_nested_nine_levels_deep() -> None:
    (step,) = parse_test_runbook("## a\n" + "".join(f"{'  ' * level}- Item\n" for level in range(9))).steps

    assert len(step.prose) == 9


@pytest.mark.slow
def test_runbook_list_reports_unreadable_files_and_still_lists_the_other_runbooks(tmp_path: Path) -> None:
    directory = tmp_path / "runbooks"
    directory.mkdir()
    (directory / "deep.md").write_text(FRONT_MATTER.format(f'for = "{"(" * 200}1{")" * 200}"\n') + "## a\n")
    (directory / "large.md").write_text(FRONT_MATTER.format("") + "## a\n" + "text\n" * 30_000)
    (directory / "stars.md").write_text(FRONT_MATTER.format("") + "## a\n" + "*" * 4000 + "a" + "*" * 4000)
    os.mkfifo(directory / "pipe.md")
    environment = Environment({"PVEFLEET_HOSTS": str(tmp_path / "hosts.toml")}, interactive=False)

    report = list_runbooks(replace(fleet_of(with_a_dead_node()), environment=environment), "en")

    assert {"lost-node", "stars"} <= set(report.names)
    assert [line.removeprefix(f"{directory}/") for line in report.unreadable] == [
        "deep.md: line 5: the template is nested too deeply, or calls itself",
        "large.md: exceeds the limit of 100 kB for a runbook",
        "pipe.md: not a regular file",
    ]


def test_front_matter_key_with_thousands_of_parts_is_refused_before_it_is_parsed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.delattr("tomllib.loads")

    with pytest.raises(RunbookError, match="too many parts"):
        parse_front_matter(f"+++\n{'a.' * 30_000}a = 1\n+++\n", "deep.md")
