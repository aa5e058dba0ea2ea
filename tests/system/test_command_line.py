"""Tests for fab and inv as processes: argument validation, and the output in a terminal, a pipe or a script."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.report_output import lines_that_must_fit
from tests.system.conftest import ROOT, Operator

pytestmark = [pytest.mark.lab, pytest.mark.clocked, pytest.mark.timeout(240)]


def test_unknown_node_name_is_rejected_with_a_suggestion_before_any_connection(operator: Operator) -> None:
    result = operator.fab("-H", "pve1", "cluster.status")

    assert (result.exit, result.out) == (2, "")
    assert "pve1" in result.err
    assert "pve01" in result.err


@pytest.mark.parametrize("hosts", ["nosuch", "@nosuch", ",", "", "pve01,nosuch"])
def test_empty_or_unknown_host_selection_exits_with_code_2(operator: Operator, hosts: str) -> None:
    assert operator.fab("-H", hosts, "cluster.status").exit == 2


def test_host_selection_accepts_names_groups_whitespace_and_duplicates(operator: Operator) -> None:
    assert operator.fab("-H", " pve02 , @lab,pve02", "cluster.status").exit == 0


def test_invalid_hosts_toml_error_names_the_file_or_the_unknown_key(inventory: Path) -> None:
    inventory.write_text("[clusters.lab\n")
    result = Operator(inventory).fab("cluster.status")
    assert result.exit == 2
    assert str(inventory) in result.err

    inventory.write_text('[clusters.lab]\nuser = "root"\n[clusters.lab.nodes.pve01]\nadress = "192.0.2.1"\n')
    result = Operator(inventory).fab("cluster.status")
    assert result.exit == 2
    assert "adress" in result.err


def test_missing_hosts_toml_error_names_the_expected_path(tmp_path: Path) -> None:
    result = Operator(tmp_path / "nothing.toml").fab("cluster.status")

    assert result.exit == 2
    assert str(tmp_path / "nothing.toml") in result.err


def test_status_reports_a_missing_or_invalid_ssh_private_key(operator: Operator, inventory: Path) -> None:
    key = inventory.with_name("id_ed25519")
    key.unlink()
    missing = Operator(inventory).status()
    assert missing.exit == 11
    assert {code for code, _ in missing.findings} == {"NOD-W-0007"}

    key.write_text("not a key\n")
    assert {code for code, _ in Operator(inventory).status().findings} == {"NOD-W-0007"}


def test_fab_runs_from_another_directory_with_the_search_root_option(operator: Operator, tmp_path: Path) -> None:
    result = operator.run("fab", "-r", str(ROOT), "cluster.status", "--json", cwd=tmp_path)

    assert result.exit == 0
    assert result.document["cluster"] == "lab"


def test_fab_refuses_to_run_tasks_without_the_pvefleet_executor(operator: Operator, tmp_path: Path) -> None:
    for name in ("fabfile", "parsers", "pvefleet"):
        shutil.copytree(ROOT / name, tmp_path / name, ignore=shutil.ignore_patterns("__pycache__"))

    for argv in (("cluster.status",), ("-H", "127.0.0.1", "cluster.status")):
        result = operator.run("fab", *argv, cwd=tmp_path)
        assert result.exit == 2
        assert "executor" in result.err


def test_inv_on_a_workstation_is_refused_with_the_equivalent_fab_command(operator: Operator) -> None:
    result = operator.run("inv", "cluster.status")

    assert result.exit == 2
    assert "fab cluster.status" in result.err


def test_status_succeeds_with_unrelated_data_on_standard_input(operator: Operator) -> None:
    result = operator.run("fab", "cluster.status", "--json", stdin="a\nb\n" * 1000)

    assert result.exit == 0


def test_status_output_has_no_colour_codes_in_a_pipe(operator: Operator) -> None:
    assert "\x1b" not in operator.fab("cluster.status").out


def test_status_output_fits_a_terminal_with_40_columns(operator: Operator) -> None:
    result = operator.fab("cluster.status", COLUMNS="40")

    assert result.exit == 0
    assert max(map(len, lines_that_must_fit(result.out))) <= 40


def run_status_on_terminal(operator: Operator, columns: int, **variables: str) -> str:
    """Run ``cluster.status`` on a new pseudo-terminal, and return its output."""
    script = shutil.which("script")
    if script is None:
        pytest.skip("needs script(1) of bsdutils")
    import subprocess
    import sys

    fab = Path(sys.executable).with_name("fab")
    import os

    environment = {key: value for key, value in os.environ.items() if key not in ("COLUMNS", "NO_COLOR")}
    environment |= {"PVEFLEET_HOSTS": str(operator.hosts), "TERM": "xterm-256color", **variables}
    command = f"stty cols {columns}; {fab} cluster.status"
    done = subprocess.run(
        [script, "-qec", command, "/dev/null"], cwd=ROOT, env=environment, capture_output=True, timeout=60, check=True
    )
    return done.stdout.decode()


def test_status_output_on_a_terminal_is_coloured_unless_no_color_is_set(operator: Operator) -> None:
    assert "\x1b[32m" in run_status_on_terminal(operator, 80)
    assert "\x1b[3" not in run_status_on_terminal(operator, 80, NO_COLOR="1")


def test_status_prints_no_error_when_the_reader_closes_the_pipe_early(operator: Operator) -> None:
    import os
    import subprocess
    import sys

    fab = Path(sys.executable).with_name("fab")
    done = subprocess.run(
        f"{fab} cluster.status | head -1",
        shell=True,
        cwd=ROOT,
        env=os.environ | {"PVEFLEET_HOSTS": str(operator.hosts)},
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    assert done.stdout.startswith(("OK  ", "WARNING  ", "CRITICAL  "))
    assert done.stderr == ""


def test_two_report_tasks_in_one_command_both_run_and_the_worst_exit_code_wins(operator: Operator, lab: Lab) -> None:
    lab.cut("pve02", link=1)
    operator.until(("LNK-W-0001", "pve02/link1"))

    result = operator.fab("cluster.links", "cluster.nodes")

    assert result.exit == 4
    assert "NODE" in result.out, "the second task ran although the first ended with a warning"


def test_cluster_nodes_and_cluster_links_print_json_reports(operator: Operator) -> None:
    nodes = operator.fab("cluster.nodes", "--json")
    assert (nodes.exit, nodes.document["kind"]) == (0, "NodesReport")
    links = operator.fab("cluster.links", "--json")
    assert (links.exit, links.document["kind"]) == (0, "LinksReport")
    assert {row["mtu"] for row in links.document["links"]} != {None}


def test_cluster_exec_reports_the_output_and_exit_code_of_each_node(operator: Operator) -> None:
    result = operator.fab("-H", "pve03,pve01", "cluster.exec", "--", "uname", "-n")
    assert (result.exit, result.out) == (0, "pve03  pve03\npve01  pve01\n")

    failed = operator.fab("-H", "pve01", "cluster.exec", "--command", "echo out; echo err >&2; exit 7", "--json")
    assert failed.exit == 20
    assert {key: failed.node("pve01")[key] for key in ("exit", "stdout", "stderr")} == {
        "exit": 7,
        "stdout": "out\n",
        "stderr": "err\n",
    }


def test_cluster_exec_exits_with_unknown_outcome_when_the_command_times_out(operator: Operator) -> None:
    result = operator.fab("-H", "pve01", "cluster.exec", "--command", "sleep 30", "--timeout", "1", "--json")

    assert result.exit == 22
    assert result.seconds < 30


@pytest.mark.parametrize(
    "argv",
    [
        ("cluster.exec", "--command", "true"),
        ("-H", "pve01", "cluster.exec"),
        ("-H", "pve01", "cluster.exec", "--command", "a", "--", "b"),
        ("-H", "pve01", "cluster.exec", "--command", "true", "--timeout", "soon"),
    ],
)
def test_cluster_exec_rejects_missing_conflicting_or_invalid_arguments(
    operator: Operator, argv: tuple[str, ...]
) -> None:
    assert operator.fab(*argv).exit == 2


def test_cluster_exec_exit_code_distinguishes_all_from_some_nodes_unreachable(operator: Operator, lab: Lab) -> None:
    lab.kill("pve02")

    dead_only = operator.fab("-H", "pve02", "cluster.exec", "--command", "true", "--json")
    assert dead_only.exit == 11
    both = operator.fab("-H", "pve02,pve01", "cluster.exec", "--command", "true", "--json")
    assert both.exit == 20
    assert [row["exit"] for row in both.document["nodes"]] == [None, 0]


@pytest.fixture
def on_node(lab_cluster: Lab) -> Path:
    """Copy the source tree to pve01, with Invoke and the other pure-Python libraries, and return its path there."""
    import importlib.util

    target = "/root/pvefleet"
    if lab_cluster.exec("pve01", ["test", "-d", target])[0] != 0:
        import io
        import tarfile

        data = io.BytesIO()
        with tarfile.open(fileobj=data, mode="w") as tar:
            for name in ("fabfile", "parsers", "pvefleet"):
                tar.add(
                    ROOT / name,
                    f"pvefleet/{name}",
                    filter=lambda member: None if "__pycache__" in member.name else member,
                )
            for library in (
                "invoke",
                "rich",
                "pygments",
                "markdown_it",
                "mdurl",
                "platformdirs",
            ):
                spec = importlib.util.find_spec(library)
                if spec and spec.submodule_search_locations:
                    tar.add(
                        spec.submodule_search_locations[0],
                        f"pvefleet/{library}",
                        filter=lambda member: None if "__pycache__" in member.name else member,
                    )
        code, _, err = lab_cluster.exec("pve01", ["tar", "-xf", "-", "-C", "/root"], stdin=data.getvalue())
        assert code == 0, err
    return Path(target)


NODE_TASKS = """\
import sys
sys.path.insert(0, "/root/pvefleet")
from invoke import Collection, Program
import fabfile
ns = Collection(*fabfile.ns.collections.values())
ns.configure({"pvefleet_local": True})
try:
    Program(namespace=ns).run(["inv", *sys.argv[1:]])
finally:
    loaded = sorted(name for name in sys.modules if name.partition(".")[0] in ("fabric", "paramiko", "jc", "testinfra"))
    print("LOADED", loaded, file=sys.stderr)
"""


def test_inv_on_a_node_reports_only_the_local_node_and_imports_no_ssh_library(on_node: Path, lab_cluster: Lab) -> None:
    code, out, err = lab_cluster.exec("pve01", ["python3", "-c", NODE_TASKS, "cluster.status", "--json"], timeout=60)

    assert "LOADED []" in err.decode()
    assert code == 0, out.decode()
    document = json.loads(out)
    assert document["here"] == "pve01"
    assert {row["name"]: row["state"] for row in document["nodes"]} == {
        "pve01": "online",
        "pve02": "not-seen",
        "pve03": "not-seen",
    }
    assert document["nodes_read"] == 1


def test_importing_the_fabfile_for_inv_list_loads_no_ssh_library() -> None:
    import subprocess
    import sys

    code = (
        "import sys; sys.argv = ['inv', '--list']\n"
        "from invoke import Program, Collection\n"
        "import fabfile\n"
        "assert fabfile.ns.collections\n"
        "print(sorted(n for n in sys.modules if n.partition('.')[0] in ('fabric', 'paramiko', 'jc', 'rich')))"
    )
    done = subprocess.run(
        [sys.executable, "-c", code], cwd=ROOT, capture_output=True, text=True, check=True, timeout=60
    )
    assert done.stdout == "[]\n"
