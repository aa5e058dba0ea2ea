"""The single-file bundle is reproducible, and behaves on a bare python3 as ``fab`` does in a checkout."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from parsers import guest_conf
from pvefleet.core.errors import UsageError
from pvefleet.features.agent import single_file
from tests.support.package import ROOT
from tests.support.waiting import HANG_TIMEOUT_SECONDS

pytestmark = [pytest.mark.slow, pytest.mark.timeout(3600)]

RECORDING = ROOT / "docs/recordings/pve02-dead"
MAX_BYTES = 8_000_000
PYTHON = f"{sys.base_prefix}/bin/python3"


def build_bundle(directory: Path, **variables: str) -> Path:
    """Build the bundle in *directory*, as ``make bundle`` does."""
    file = directory / "pvefleet.pyz"
    argv = [sys.executable, ROOT / "setup/bundle.py", file]
    subprocess.run(argv, cwd=directory, env=os.environ | variables, timeout=HANG_TIMEOUT_SECONDS, check=True)
    return file


@pytest.fixture(scope="module")
def bundle(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Build the bundle in a directory outside the checkout."""
    return build_bundle(tmp_path_factory.mktemp("bundle"))


def run_bundle(
    file: Path, *arguments: str, python: str = f"{sys.base_prefix}/bin/python3", code: str = "", stdin: str = ""
) -> tuple[int, str, str]:
    """Run the bundle with only the standard library available. Return the exit code, stdout and stderr."""
    argv = [python, "-I", "-S", *(("-c", code) if code else (str(file),)), *arguments]
    environment = {"PATH": "/usr/bin:/bin", "HOME": str(file.parent), "COLUMNS": "100"}
    result = subprocess.run(
        argv,
        input=stdin,
        cwd=file.parent,
        env=environment,
        capture_output=True,
        text=True,
        timeout=HANG_TIMEOUT_SECONDS,
        check=False,
    )
    return result.returncode, result.stdout, result.stderr


def test_bundle_build_is_reproducible_and_within_the_size_limit(bundle: Path, tmp_path: Path) -> None:
    again = build_bundle(tmp_path, TZ="Asia/Tokyo", PYTHONHASHSEED="7", LC_ALL="C")

    assert again.read_bytes() == bundle.read_bytes()
    assert bundle.stat().st_size < MAX_BYTES


def test_bundle_contains_no_compiled_files_and_no_ssh_libraries(bundle: Path) -> None:
    names = zipfile.ZipFile(bundle).namelist()

    assert [name for name in names if name.endswith((".so", ".pyc", ".pyd"))] == []
    assert {name.partition("/")[0] for name in names} == {
        "__main__.py",
        "_yaml",
        "attr",
        "attrs",
        "cattr",
        "cattrs",
        "invoke",
        "jc",
        "jinja2",
        "licenses",
        "markdown_it",
        "markupsafe",
        "mdurl",
        "platformdirs",
        "pvefleet",
        "rich",
        "tomlkit",
        "typing_extensions.py",
        "urllib3",
        "yaml",
    }


@pytest.mark.parametrize(
    "typed",
    [
        ("cluster.nodes", "--replay", str(RECORDING)),
        ("cluster.nodes", "--replay", str(RECORDING), "--json"),
        ("cluster.status", "--replay", str(RECORDING)),
        ("status", "--replay", str(RECORDING)),
        ("explain", "NOD-E-0001"),
    ],
    ids=" ".join,
)
def test_bundle_has_the_same_output_and_exit_code_as_fab_in_a_checkout(bundle: Path, typed: tuple[str, ...]) -> None:
    fab = [Path(sys.executable).with_name("fab"), *typed]
    environment = {"PATH": "/usr/bin:/bin", "HOME": str(bundle.parent), "COLUMNS": "100"}
    fab_result = subprocess.run(
        fab, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=HANG_TIMEOUT_SECONDS, check=False
    )

    code, out, err = run_bundle(bundle, *typed)

    assert code == fab_result.returncode
    assert (out + err).split() == (fab_result.stdout + fab_result.stderr).replace("fab ", f"python3 {bundle} ").split()


def test_bundle_and_its_libraries_run_on_the_oldest_python(bundle: Path) -> None:
    """The build takes its libraries from this environment, whose Python is newer than that of Proxmox VE 8."""
    python = "/usr/bin/python3.11"
    if not Path(python).exists():
        pytest.skip(f"{python} is not installed")
    libraries = "cattrs, jinja2, markdown_it, tomlkit, urllib3, yaml"

    assert (
        run_bundle(bundle, python=python, code=f"import sys; sys.path.append('{bundle}'); import {libraries}")[0] == 0
    )
    status = ("cluster.status", "--replay", str(RECORDING))
    assert run_bundle(bundle, *status, python=python) == run_bundle(bundle, *status)


def test_bundle_help_lists_its_options_and_tasks_but_not_demo_or_lab(bundle: Path) -> None:
    code, out, err = run_bundle(bundle, "--help")
    assert (code, err) == (0, "")
    assert {"--hosts", "--alone", "snapshot"} <= set(out.split())
    assert not {"demo", "lab"} & set(out.split())

    code, out, err = run_bundle(bundle, "cluster", "status", "--help")
    assert (code, err) == (0, "")
    assert out.startswith(f"Usage: python3 {bundle} cluster.status")

    code, out, err = run_bundle(bundle, "--list", "cluster")
    assert (code, err) == (0, "")
    assert "cluster.status" in out


def test_bundle_includes_french_translations_schemas_and_shell_completion(bundle: Path) -> None:
    import_translator = (
        f"import sys; sys.path.insert(0, {str(bundle)!r}); from pvefleet.cli.views.translation import translator"
    )
    assert run_bundle(bundle, code=f"{import_translator}; print(translator('fr')('warning'))")[1] == "avertissement\n"
    schema = f"import sys; sys.path.insert(0, {str(bundle)!r}); from importlib.resources import files"
    schema += "; print((files('pvefleet') / '_bundled/schemas/cluster.status.json').read_text())"
    assert json.loads(run_bundle(bundle, code=schema)[1])["title"] == "cluster.status --json"
    assert "_complete_pvefleet" in run_bundle(bundle, "completion", "bash")[1]
    assert run_bundle(bundle, "--complete", "--", "pvefleet cluster.stat")[1].split() == ["cluster.status"]


def test_bundle_reports_a_usage_error_on_a_host_that_is_not_a_pve_node(bundle: Path) -> None:
    if Path("/usr/bin/pvecm").exists():
        pytest.skip("this host is a Proxmox VE node")
    code, out, err = run_bundle(bundle, "cluster.status")

    assert (code, out) == (2, "")
    assert "this host is not a Proxmox VE node" in err


def test_bundle_rejects_python_3_10_with_a_one_line_error(bundle: Path) -> None:
    found = [shutil.which("python3.10"), *map(str, Path.home().glob(".pyenv/versions/3.10*/bin/python3"))]
    old = next(
        (
            interpreter
            for interpreter in found
            if interpreter and subprocess.run([interpreter, "-V"], check=False).returncode == 0
        ),
        None,
    )
    if old is None:
        pytest.skip("there is no Python 3.10 here")
    code, out, err = run_bundle(bundle, "cluster.status", python=old)

    assert (code, out, err.count("\n")) == (2, "", 1)
    assert err.startswith("error: pvefleet requires Python 3.11 or newer, but this is 3.10")


def test_truncated_bundle_reports_the_truncation_and_is_refused_for_installation(bundle: Path, tmp_path: Path) -> None:
    truncated = tmp_path / "pvefleet.pyz"
    truncated.write_bytes(bundle.read_bytes()[:1_000_000])

    assert "This file is truncated" in run_bundle(truncated, "cluster.status")[2]
    with pytest.raises(UsageError, match="is truncated"):
        single_file.read(truncated)
    assert single_file.read(bundle) == bundle.read_bytes()


def test_bundle_parse_command_prints_json_and_rejects_invalid_input(bundle: Path) -> None:
    text = "memory: 512\nname: web\n"
    code, out, err = run_bundle(bundle, "parse", "guest_conf", stdin=text)
    assert (code, json.loads(out), err) == (0, guest_conf.parse(text), "")

    assert run_bundle(bundle, "parse", "corosync_conf", stdin="totem {\n")[:2] == (13, "")
    assert "did you mean guest_conf?" in run_bundle(bundle, "parse", "guestconf")[2]
