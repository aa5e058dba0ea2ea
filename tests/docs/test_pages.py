"""Check the commands, links and code examples in README.md and in the pages under docs/."""

from __future__ import annotations

import re
import shlex
import sys
from collections.abc import Iterator
from dataclasses import fields
from pathlib import Path
from typing import Any, get_args
from urllib.parse import urlsplit

import pytest
from invoke import Collection
from invoke.exceptions import Exit, ParseError
from markdown_it import MarkdownIt
from markdown_it.token import Token

from fabfile import ns
from lab.cli import demo_task
from lab.cli import ns as lab
from pvefleet.cli.program import NodeProgram
from pvefleet.cli.ssh_program import SshProgram
from pvefleet.core.findings.catalogue import CATALOGUE
from pvefleet.engine.lanes import Lane
from pvefleet.engine.procedure import Procedure, Traits
from pvefleet.engine.steps import OnResume, Step

ROOT = Path(__file__).resolve().parents[2]
DOCS = sorted((ROOT / "docs").glob("*.md"))
PAGES = [ROOT / "README.md", ROOT / "CONTRIBUTING.md", ROOT / "SECURITY.md", *DOCS]
DEVELOPER_PAGES = {
    "architecture.md",
    "design.md",
    "development.md",
    "lab.md",
    "procedures.md",
    "stored-formats.md",
    "testing-procedures.md",
}
GENERATED_PAGES = {"commands.md", "findings.md"}
MANUAL = [page for page in DOCS if page.name not in DEVELOPER_PAGES | GENERATED_PAGES]

_COMMAND = re.compile(r"(?:^|[\s(/])(?:fab|pvefleet|python3 pvefleet\.pyz) +(\S.*)")
_PROMPT = "$ "


def page_name(page: Path) -> str:
    return page.name


def tokens(text: str) -> Iterator[Token]:
    for token in MarkdownIt("commonmark").enable("table").parse(text):
        yield token
        yield from token.children or ()


def code_lines(text: str) -> Iterator[str]:
    """Yield inline code and the lines of code blocks that can contain a command, as opposed to program output."""
    for token in tokens(text):
        lines = token.content.replace("\\\n", " ").splitlines()
        if token.type == "code_inline":
            yield token.content
        elif token.type == "fence" and token.info == "text":
            yield from (line for line in lines if line.startswith(_PROMPT))
        elif token.type == "fence" and token.info == "toml":
            yield from (line[2:] for line in lines if line.startswith("# pvefleet "))
        elif token.type == "fence" and token.info == "markdown":
            yield from code_lines(token.content)
        elif token.type == "code_block" or (token.type == "fence" and token.info != "python"):
            yield from (re.sub(r"(^|\s)#\s.*", "", line) for line in lines)


def commands(text: str) -> Iterator[list[str]]:
    """Yield the arguments of each pvefleet or fab command in the Markdown *text*."""
    for line in code_lines(text):
        if match := _COMMAND.search(re.sub(r'eval "\$\((.*)\)"', r"\1", line)):
            lexer = shlex.shlex(match[1].replace("TASK", "cluster.status"), posix=True, punctuation_chars=True)
            lexer.whitespace_split = True
            arguments = list(lexer)
            operators = [index for index, argument in enumerate(arguments) if not argument.strip("();<>|&")]
            yield arguments[: min(operators, default=None)]


def anchors(page: Path) -> set[str]:
    """Return the anchors that GitHub generates for the headings of *page*."""
    found = list(tokens(page.read_text()))
    titles = [found[index + 1].content for index, token in enumerate(found) if token.type == "heading_open"]
    return {re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-") for title in titles}


def all_tasks() -> Collection:
    return Collection(*ns.collections.values(), *ns.tasks.values(), demo_task(["pvefleet"], Path), lab=lab)


def parses(arguments: list[str]) -> bool:
    """Return whether the program accepts *arguments*. No task is run."""
    program = (NodeProgram if "--alone" in arguments else SshProgram)(all_tasks)
    try:
        program.create_config()
        program.parse_core(["pvefleet", *arguments])
        program.parse_collection()
        program.parse_tasks()
    except Exit as stopped:
        return stopped.code == 0  # --help and --version end here.
    except ParseError:
        return False
    return len(program.tasks) <= 1


@pytest.fixture(autouse=True)
def _restore_bytecode_setting(monkeypatch: pytest.MonkeyPatch) -> None:
    """Invoke changes this setting while it parses a command line."""
    monkeypatch.setattr(sys, "dont_write_bytecode", sys.dont_write_bytecode)


@pytest.mark.slow
@pytest.mark.parametrize("page", PAGES, ids=page_name)
def test_cli_parser_accepts_every_command_shown_in_the_documentation(page: Path) -> None:
    assert [shlex.join(arguments) for arguments in commands(page.read_text()) if not parses(arguments)] == []


@pytest.mark.parametrize(
    "line",
    ["cluster.statsu", "cluster.status --jsno", "snapshot.create 100", "ha.status 100 extra", "--hots pve01 status"],
)
def test_documentation_check_rejects_a_command_with_a_typo_or_wrong_arguments(line: str) -> None:
    assert not parses(line.split())


def test_commands_are_extracted_from_markdown_sentences_tables_and_code_blocks() -> None:
    text = (
        "Run `pvefleet run.list`.\n\n| a |\n|---|\n| `fab -H pve01 cluster.join` |\n\n"
        "```sh\nssh pve01 pvefleet cluster.logs \\\n --grep 'a|b' | less  # pvefleet is quoted\n```\n\n"
        "```text\n$ pvefleet ha.status > file\npvefleet printed this\n```\n"
    )
    assert list(commands(text)) == [
        ["run.list"],
        ["-H", "pve01", "cluster.join"],
        ["cluster.logs", "--grep", "a|b"],
        ["ha.status"],
    ]


@pytest.mark.parametrize("page", MANUAL, ids=page_name)
def test_every_task_and_finding_code_named_in_the_manual_exists(page: Path) -> None:
    text = page.read_text()
    tasks = re.findall(rf"`((?:{'|'.join(ns.collections)})\.[a-z-]+)[` ]", text)
    codes = re.findall(r"\b[A-Z]{3}-[EWI]-\d{4}\b", text)

    assert set(tasks) - {*ns.task_names, "replication.cfg"} == set()
    assert set(codes) - {kind.code for kind in CATALOGUE} == set()


@pytest.mark.slow
@pytest.mark.parametrize("page", [*PAGES, ROOT / "CHANGELOG.md", *sorted(ROOT.glob("benchmarks/*.md"))], ids=page_name)
def test_every_relative_link_in_the_documentation_points_to_an_existing_file_and_anchor(page: Path) -> None:
    targets = [token.attrGet("href") or token.attrGet("src") for token in tokens(page.read_text())]
    broken = []
    for url in {urlsplit(str(target)) for target in targets if target}:
        file = page.parent / url.path if url.path else page
        if not url.scheme and (not file.exists() or (url.fragment and url.fragment not in anchors(file))):
            broken.append(url.geturl())
    assert broken == []


def test_index_of_the_manual_links_to_every_documentation_page() -> None:
    index = ROOT / "docs/README.md"
    assert [page.name for page in DOCS if page != index and f"({page.name})" not in index.read_text()] == []
    assert "(docs/README.md)" in (ROOT / "README.md").read_text()


@pytest.mark.parametrize("page", [page for page in DOCS if page.name not in DEVELOPER_PAGES], ids=page_name)
def test_manual_calls_the_program_pvefleet_instead_of_fab_or_inv(page: Path) -> None:
    assert re.findall(r"(?:`|^|\$ |/)(?:fab|inv) [^`\n]*", re.sub(r"<!--.*?-->", "", page.read_text()), re.M) == []


def test_procedures_guide_names_every_member_of_the_interface() -> None:
    page = (ROOT / "docs/procedures.md").read_text()
    members = {*vars(Procedure), *Procedure.__annotations__}
    members |= {field.name for kind in (*get_args(Step), Lane) for field in fields(kind)}
    members |= {policy.name for policy in OnResume}
    members |= Traits.__annotations__.keys()

    assert sorted(name for name in members if not name.startswith("_") and f"`{name}`" not in page) == []


def test_example_procedure_in_the_procedures_guide_passes_its_example_test(tmp_path: Path) -> None:
    page = (ROOT / "docs/procedures.md").read_text()
    names: dict[str, Any] = {"__name__": __name__}
    for example in (token.content for token in tokens(page) if token.info == "python"):
        exec(compile(example, "example", "exec", dont_inherit=True), names)

    names["test_protect_sets_the_option_on_the_owner"](tmp_path)
