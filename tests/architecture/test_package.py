"""The contents of the wheel, its Python API, and its command, which behaves like ``fab`` in any directory."""

from __future__ import annotations

import gettext
import os
import pwd
import re
import subprocess
import sys
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.package import ROOT, build_wheel, create_empty_environment, pip, site_packages
from tests.support.ssh_site import Site
from tests.support.waiting import HANG_TIMEOUT_SECONDS

pytestmark = pytest.mark.slow

RECORDING = ROOT / "docs/recordings/pve02-dead"
COMMON_MODULE_NAMES = ("fabfile", "lab", "parsers", "tasks", "tests")
"""Top-level module names in this repository that other projects also use."""


@pytest.fixture(scope="module")
def wheel_file(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_wheel(tmp_path_factory.mktemp("wheel"))


@pytest.fixture(scope="module")
def python(wheel_file: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the interpreter of a new virtual environment in which the wheel is installed without its dependencies."""
    python = create_empty_environment(tmp_path_factory.mktemp("environment"))
    pip("--python", python, "install", "--no-index", "--no-deps", wheel_file)
    return python


@pytest.fixture(scope="module")
def foreign_directory(python: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a directory with another project's modules and Fabric settings.

    Also install modules with conflicting names into the virtual environment, and link it to the libraries of the
    interpreter that runs the tests.
    """
    packages = site_packages(python)
    (packages / "libraries.pth").write_text(f"{site_packages(Path(sys.executable))}\n")
    directory = tmp_path_factory.mktemp("elsewhere")
    for name in COMMON_MODULE_NAMES:
        (directory / f"{name}.py").write_text(f"raise SystemExit('the {name} of somebody else')\n")
        (packages / f"{name}.py").write_text(f"raise SystemExit('the installed {name} of somebody else')\n")
    for name in (".fabric.yaml", ".invoke.yaml", "fabric.yaml", "invoke.yaml"):
        (directory / name).write_text("tasks: {executor_class: nobody.Nothing}\nrun: {dry: true}\n")
    return directory


def run_command(tool: Path, *argv: str, cwd: Path, home: Path, **variables: str) -> tuple[int, str, str]:
    """Run a command; return its exit code, standard output and error."""
    environment = {"PATH": f"{tool.parent}:/usr/bin:/bin", "HOME": str(home), "COLUMNS": "100", **variables}
    result = subprocess.run(
        [tool, *argv],
        cwd=cwd,
        env=environment,
        capture_output=True,
        text=True,
        timeout=HANG_TIMEOUT_SECONDS,
        check=False,
    )
    return result.returncode, result.stdout, result.stderr


def test_wheel_installs_pvefleet_as_its_only_top_level_package(wheel_file: Path) -> None:
    names = zipfile.ZipFile(wheel_file).namelist()

    assert {name.partition("/")[0] for name in names} == {
        "pvefleet",
        f"pvefleet-{wheel_file.name.split('-')[1]}.dist-info",
        f"pvefleet-{wheel_file.name.split('-')[1]}.data",
    }
    bundled = {name.split("/")[2] for name in names if name.startswith("pvefleet/_bundled/")}
    assert bundled == {"fabfile", "lab", "parsers", "runbooks", "schemas", "setup", "tests"}
    assert {name.split("/")[3] for name in names if name.startswith("pvefleet/_bundled/tests/")} == {"acceptance"}


@pytest.mark.parametrize(
    "argv",
    [
        ("--list", "cluster", "-F", "nested"),
        ("--json", "status", "--replay", str(RECORDING)),
        ("node", "reboot", "--help"),
        ("cluster.status", "--replay", str(RECORDING)),
        ("cluster.check", "--replay", str(RECORDING), "--json"),
        ("cluster.status", "-H", "pve01", "--replay", str(RECORDING)),
        ("run.resume",),
        ("-H", "pve1", "cluster.status"),
        ("cluster.expected", "many"),
        ("--dry", "cluster.status"),
    ],
    ids=" ".join,
)
def test_installed_command_in_another_directory_behaves_like_fab_in_a_checkout(
    python: Path, foreign_directory: Path, tmp_path: Path, argv: tuple[str, ...]
) -> None:
    hosts = {"PVEFLEET_HOSTS": str(ROOT / "hosts.toml"), "PVEFLEET_STATE": str(tmp_path)}
    code, out, err = run_command(Path(sys.executable).with_name("fab"), *argv, cwd=ROOT, home=tmp_path, **hosts)
    installed = run_command(python.with_name("pvefleet"), *argv, cwd=foreign_directory, home=foreign_directory, **hosts)

    assert installed[0] == code
    assert [text.replace("pvefleet", "fab").split() for text in installed[1:]] == [
        text.replace("pvefleet", "fab").split() for text in (out, err)
    ]


def test_installed_command_prints_its_own_help_page_with_demo_and_lab(python: Path, foreign_directory: Path) -> None:
    code, out, _ = run_command(python.with_name("pvefleet"), "--help", cwd=foreign_directory, home=foreign_directory)

    assert code == 0
    assert "Usage: pvefleet COMMAND" in out
    assert re.findall(r"^  (demo|lab) ", out, re.MULTILINE) == ["demo", "lab"]


@pytest.mark.parametrize("command", ["lab status", "lab.exec pve01 -- true"])
def test_lab_error_hint_names_the_installed_pvefleet_command(
    python: Path, foreign_directory: Path, command: str
) -> None:
    code, _, err = run_command(
        python.with_name("pvefleet"), *command.split(), cwd=foreign_directory, home=foreign_directory
    )

    assert (code, err) == (3, "lab: no lab is running here. Start one: pvefleet lab.up\n")


def test_version_option_prints_the_pvefleet_fabric_paramiko_and_invoke_versions(
    wheel_file: Path, python: Path, foreign_directory: Path
) -> None:
    code, out, _ = run_command(python.with_name("pvefleet"), "--version", cwd=foreign_directory, home=foreign_directory)

    version = wheel_file.name.split("-")[1]
    assert code == 0
    assert re.fullmatch(rf"pvefleet {re.escape(version)}\nFabric \d\S+\nParamiko \d\S+\nInvoke \d\S+\n", out)


def test_bash_completes_the_task_names_of_the_installed_command(python: Path, foreign_directory: Path) -> None:
    script = """\
        eval "$(pvefleet --print-completion-script bash)"
        complete -p pvefleet
        COMP_LINE="pvefleet cluster.stat" COMP_POINT=21
        _complete_pvefleet pvefleet cluster.stat
        echo "${COMPREPLY[*]}"
    """
    bash = ("-c", f"PATH={python.parent}:$PATH; {script}")
    code, out, err = run_command(Path("/bin/bash"), *bash, cwd=foreign_directory, home=foreign_directory)

    assert (code, err) == (0, "")
    assert out.splitlines()[-1] == "cluster.status"


def test_remote_command_without_a_task_is_refused_with_a_hint_to_cluster_exec(
    python: Path, foreign_directory: Path
) -> None:
    """Fabric would otherwise open its own connection and accept any host key."""
    argv = ("-H", "pve01", "--", "ls", "a b")
    code, out, err = run_command(python.with_name("pvefleet"), *argv, cwd=foreign_directory, home=foreign_directory)

    assert (code, out) == (2, "")
    assert "pvefleet -H pve01 cluster.exec -- ls 'a b'" in err


def test_missing_inventory_error_lists_the_searched_paths_and_suggests_discover(
    python: Path, foreign_directory: Path
) -> None:
    if Path("/etc/pvefleet/hosts.toml").exists():
        pytest.skip("this host has a system-wide inventory")
    code, out, err = run_command(
        python.with_name("pvefleet"), "cluster.status", cwd=foreign_directory, home=foreign_directory
    )

    assert (code, out) == (2, "")
    assert f"in {foreign_directory} or {foreign_directory}/.config/pvefleet or /etc/pvefleet\n" in err
    assert "pvefleet cluster.discover ADDRESS" in err


def test_python_m_pvefleet_lists_the_tasks_in_a_checkout(tmp_path: Path) -> None:
    code, out, _ = run_command(Path(sys.executable), "-m", "pvefleet", "--list", "cluster", cwd=ROOT, home=tmp_path)

    assert code == 0
    assert "cluster.status" in out


def test_wheel_built_from_the_sdist_has_the_same_files_as_one_from_the_checkout(
    wheel_file: Path, tmp_path: Path
) -> None:
    argv = [sys.executable, "-m", "hatchling", "build", "-t", "sdist", "-d", str(tmp_path)]
    subprocess.run(argv, cwd=ROOT, capture_output=True, timeout=HANG_TIMEOUT_SECONDS, check=True)
    (source,) = tmp_path.glob("*.tar.gz")

    with zipfile.ZipFile(wheel_file) as original, zipfile.ZipFile(build_wheel(tmp_path, source=source)) as rebuilt:
        assert {member.filename: member.CRC for member in rebuilt.infolist()} == {
            member.filename: member.CRC for member in original.infolist()
        }


def test_wheel_installs_the_man_page(python: Path) -> None:
    assert '.SS "cluster.status"' in (python.parents[1] / "share/man/man1/pvefleet.1").read_text()


def test_an_editable_installation_runs_the_checkout(tmp_path: Path) -> None:
    python = create_empty_environment(tmp_path / "environment")
    (site_packages(python) / "libraries.pth").write_text(f"{site_packages(Path(sys.executable))}\n")
    pip("--python", python, "install", "--no-index", "--no-deps", "--no-build-isolation", "--editable", ROOT)

    code, out, _ = run_command(python.with_name("pvefleet"), "explain", "NOD-E-0001", cwd=tmp_path, home=tmp_path)
    imported = run_command(python, "-c", "import pvefleet; print(pvefleet.__file__)", cwd=tmp_path, home=tmp_path)[1]

    assert (code, out.split()[0], imported) == (0, "NOD-E-0001", f"{ROOT}/pvefleet/__init__.py\n")


def test_the_wheel_contains_the_source_unchanged(wheel_file: Path) -> None:
    def source(name: str) -> Path:
        return ROOT / name.replace("pvefleet/_bundled/schemas/", "docs/schemas/").removeprefix("pvefleet/_bundled/")

    with zipfile.ZipFile(wheel_file) as archive:
        names = [name for name in archive.namelist() if name.startswith("pvefleet/")]
        assert "pvefleet/_bundled/fabfile/cluster.py" in names
        assert [name for name in names if archive.read(name) != source(name).read_bytes()] == []


def test_the_wheel_contains_the_french_catalogue(wheel_file: Path) -> None:
    name = next(name for name in zipfile.ZipFile(wheel_file).namelist() if name.endswith("fr/LC_MESSAGES/pvefleet.mo"))
    with zipfile.ZipFile(wheel_file).open(name) as file:
        french = gettext.GNUTranslations(file)  # type: ignore[arg-type]

    assert french.gettext("warning") == "avertissement"


def test_pip_refuses_the_wheel_for_python_3_10(wheel_file: Path, tmp_path: Path) -> None:
    with pytest.raises(AssertionError, match=r"requires a different Python: 3.10.0 not in '>=3.11'"):
        pip("download", "--no-index", "--no-deps", "--python-version", "3.10", "--dest", tmp_path, wheel_file)


def manual_example(containing: str) -> str:
    """Return the Python example of docs/python.md that contains the given text."""
    blocks = re.findall(r"```python\n(.*?)```", (ROOT / "docs/python.md").read_text(), re.DOTALL)
    (example,) = (block for block in blocks if containing in block)
    return example


@pytest.fixture
def project(foreign_directory: Path, tmp_path: Path) -> Iterator[Path]:
    """An operator's directory whose hosts.toml lists two SSH servers on loopback, which run commands on this host."""
    site = Site(tmp_path)
    user = pwd.getpwuid(os.getuid()).pw_name
    lines = ['known_hosts = "known_hosts"', "[clusters.lab]", f'user = "{user}"', 'identity = "id"']
    for name in ("pve01", "pve02"):
        lines += [f"[clusters.lab.nodes.{name}]", f'address = "127.0.0.1:{site.server(name).endpoint.port}"']
    (tmp_path / "hosts.toml").write_text("\n".join(lines))
    yield tmp_path
    site.close()


def stock_fab(python: Path, project: Path, *argv: str) -> tuple[int, str, str]:
    return run_command(python, "-m", "fabric", *argv, cwd=project, home=project)


_GLOBAL_STATE = """\
import atexit, gc, signal, sys
import invoke  # It loads modules of the standard library that register exit handlers.
registered = []
atexit.register = registered.append
def state():
    handlers = [signal.getsignal(number) for number in (signal.SIGINT, signal.SIGHUP, signal.SIGPIPE)]
    streams = sys.stdout, sys.stderr, sys.stdin.errors
    return streams, sys.excepthook, handlers, gc.get_threshold(), list(sys.path), list(registered)
before = state()
{imports}
assert state() == before, (before, state())
"""


def test_importing_the_installed_api_changes_nothing_global(python: Path, foreign_directory: Path) -> None:
    script = _GLOBAL_STATE.format(imports="import pvefleet.parsers, pvefleet.api; pvefleet.api.mount()")
    assert run_command(python, "-c", script, cwd=foreign_directory, home=foreign_directory) == (0, "", "")


def test_importing_the_checkout_changes_nothing_global(tmp_path: Path) -> None:
    script = _GLOBAL_STATE.format(imports="import fabfile, tasks, pvefleet.api")
    assert run_command(Path(sys.executable), "-c", script, cwd=ROOT, home=tmp_path) == (0, "", "")


@pytest.mark.parametrize("installed", [True, False], ids=["installed", "checkout"])
def test_public_parsers_are_the_modules_that_the_product_uses(
    python: Path, foreign_directory: Path, installed: bool
) -> None:
    script = """\
import pvefleet.parsers.corosync_conf
from pvefleet.parsers import corosync_conf, names
from pvefleet.parsers.errors import ParseError
from pvefleet.cli import node_inventory
assert corosync_conf is pvefleet.parsers.corosync_conf is node_inventory.corosync_conf
assert ParseError is node_inventory.ParseError
assert "corosync_conf" in names()
"""
    tool, cwd = (python, foreign_directory) if installed else (Path(sys.executable), ROOT)
    assert run_command(tool, "-c", script, cwd=cwd, home=foreign_directory) == (0, "", "")


def test_another_module_named_parsers_is_reported(python: Path, project: Path) -> None:
    (project / "parsers.py").touch()
    code, _, err = run_command(python, "-c", "import parsers, pvefleet.api", cwd=project, home=project)

    assert code == 1
    assert "ImportError: pvefleet needs the module name 'parsers'" in err


def test_the_manuals_parser_examples_work_in_python_and_in_jc(python: Path, project: Path) -> None:
    status = ROOT / "tests/fixtures/released/82c1e515/recording/pve01/quorum.out"
    plugin = project / ".local/share/jc/jcparsers/corosync_quorumtool.py"
    plugin.parent.mkdir(parents=True)
    plugin.write_text(manual_example("import info, parse"))
    (project / "example.py").write_text(manual_example("sys.stdin.read()"))
    script = f"{python} example.py <{status} && {python} -m jc --corosync-quorumtool <{status}"

    code, out, err = run_command(Path("/bin/sh"), "-c", script, cwd=project, home=project)

    assert (code, err) == (0, "")
    quorate, votes, document = out.splitlines()
    assert quorate == "True"
    assert f'"total_votes":{votes},' in document


def test_the_wheel_declares_that_it_is_typed(wheel_file: Path) -> None:
    assert "pvefleet/py.typed" in zipfile.ZipFile(wheel_file).namelist()


def test_the_installed_api_runs_a_command_and_returns_a_report(python: Path, project: Path) -> None:
    script = """\
from pvefleet import api
cluster = api.open_inventory()
print(cluster.name, *cluster.nodes)
(result,) = cluster.run("echo hello; exit 3", nodes=["pve02"]).nodes
print(result.node, result.exit, result.stdout.strip())
print(type(cluster.report("explain", code="NOD-E-0001")).__name__)
try:
    cluster.plan("node.drain")
except api.UsageError as error:
    print(error.message)
"""
    code, out, err = run_command(python, "-c", script, cwd=project, home=project)

    assert (code, err) == (0, "")
    assert out.splitlines()[:3] == ["lab pve01 pve02", "pve02 3 hello", "ExplainReport"]
    assert out.splitlines()[3].startswith("node.drain requires exactly one node")


def test_example_fabfile_in_the_manual_runs_its_own_tasks_and_mounted_tasks(python: Path, project: Path) -> None:
    (project / "fabfile.py").write_text(manual_example("api.mount"))
    kernel = os.uname().release

    assert stock_fab(python, project, "kernels") == (0, f"pve01 {kernel}\npve02 {kernel}\n", "")
    code, out, err = stock_fab(python, project, "cluster", "exec", "pve02", "--", "echo", "mounted")
    assert (code, err) == (0, "")
    assert "mounted" in out


def test_the_manuals_fabfile_takes_no_snapshot_without_pinned_host_keys(python: Path, project: Path) -> None:
    (project / "fabfile.py").write_text(manual_example("api.mount"))
    (project / "known_hosts").write_text("")

    assert stock_fab(python, project, "before-update", "100", "kernels") == (11, "", "")


_MIXED_FABFILE = """\
import atexit
import fabric
from pvefleet import api

atexit.register(print, "exit handler")

@api.task
def status(cluster, command=""):
    print(*(result.node for result in cluster.run("true").nodes))
    return {"my": "value"}

@fabric.task
def plain(connection):
    print(type(connection).__name__, connection.host)

ns = api.mount(status, plain)
"""


@pytest.mark.parametrize(
    ("argv", "code", "printed"),
    [
        (("-H", "pve02", "status"), 0, "pve02\n"),
        (("-H", "127.0.0.1", "plain"), 0, "Connection 127.0.0.1\n"),
        (("plain", "cluster.status"), 2, ""),
    ],
    ids=["own-result", "plain-task", "both-kinds"],
)
def test_tasks_in_an_operators_fabfile_exit_normally_and_run_atexit_handlers(
    python: Path, project: Path, argv: tuple[str, ...], code: int, printed: str
) -> None:
    (project / "fabfile.py").write_text(_MIXED_FABFILE)

    exit_code, out, err = stock_fab(python, project, *argv)

    assert (exit_code, out) == (code, f"{printed}exit handler\n")
    assert "Traceback" not in err
