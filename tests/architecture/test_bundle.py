"""The single file: the same bytes from the same commit, and on a bare python3 what ``fab`` is in a checkout."""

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
from pvefleet.agent import single_file
from pvefleet.core.errors import UsageError
from tests.support.package import ROOT
from tests.support.waiting import HANGS

pytestmark = [pytest.mark.slow, pytest.mark.timeout(3600)]

RECORDING = ROOT / "docs/recordings/pve02-dead"
MOST_BYTES = 5_000_000
PYTHON = f"{sys.base_prefix}/bin/python3"


def made(folder: Path, **variables: str) -> Path:
    """Make the file as ``make bundle`` does."""
    file = folder / "pvefleet.pyz"
    argv = [sys.executable, ROOT / "setup/bundle.py", file]
    subprocess.run(argv, cwd=folder, env=os.environ | variables, timeout=HANGS, check=True)
    return file


@pytest.fixture(scope="module")
def bundle(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The file, far from any checkout."""
    return made(tmp_path_factory.mktemp("bundle"))


def ran(
    file: Path, *typed: str, python: str = f"{sys.base_prefix}/bin/python3", code: str = "", stdin: str = ""
) -> tuple[int, str, str]:
    """Run it on a python3 that has its standard library alone; return exit code, standard output and error."""
    argv = [python, "-I", "-S", *(("-c", code) if code else (str(file),)), *typed]
    environment = {"PATH": "/usr/bin:/bin", "HOME": str(file.parent), "COLUMNS": "100"}
    done = subprocess.run(
        argv, input=stdin, cwd=file.parent, env=environment, capture_output=True, text=True, timeout=HANGS, check=False
    )
    return done.returncode, done.stdout, done.stderr


def test_the_same_commit_gives_the_same_bytes(bundle: Path, tmp_path: Path) -> None:
    again = made(tmp_path, TZ="Asia/Tokyo", PYTHONHASHSEED="7", LC_ALL="C")

    assert again.read_bytes() == bundle.read_bytes()
    assert bundle.stat().st_size < MOST_BYTES


def test_it_holds_python_alone_and_nothing_for_ssh(bundle: Path) -> None:
    names = zipfile.ZipFile(bundle).namelist()

    assert [name for name in names if name.endswith((".so", ".pyc", ".pyd"))] == []
    assert {name.partition("/")[0] for name in names} == {
        "__main__.py",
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
def test_it_says_and_returns_what_fab_does_in_a_checkout(bundle: Path, typed: tuple[str, ...]) -> None:
    fab = [Path(sys.executable).with_name("fab"), *typed]
    environment = {"PATH": "/usr/bin:/bin", "HOME": str(bundle.parent), "COLUMNS": "100"}
    theirs = subprocess.run(fab, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=HANGS, check=False)

    code, out, err = ran(bundle, *typed)

    assert code == theirs.returncode
    assert (out + err).split() == (theirs.stdout + theirs.stderr).replace("fab ", f"python3 {bundle} ").split()


def test_its_help_names_its_options_and_its_tasks(bundle: Path) -> None:
    code, out, err = ran(bundle, "--help")
    assert (code, err) == (0, "")
    assert {"--hosts", "--alone", "snapshot"} <= set(out.split())
    assert not {"demo", "lab"} & set(out.split())

    code, out, err = ran(bundle, "cluster", "status", "--help")
    assert (code, err) == (0, "")
    assert out.startswith(f"Usage: python3 {bundle} cluster.status")

    code, out, err = ran(bundle, "--list", "cluster")
    assert (code, err) == (0, "")
    assert "cluster.status" in out


def test_texts_in_french_schemas_and_completion_come_along(bundle: Path) -> None:
    look = f"import sys; sys.path.insert(0, {str(bundle)!r}); from pvefleet.views.translation import translator"
    assert ran(bundle, code=f"{look}; print(translator('fr')('warning'))")[1] == "avertissement\n"
    schema = f"import sys; sys.path.insert(0, {str(bundle)!r}); from importlib.resources import files"
    schema += "; print((files('pvefleet') / '_bundled/schemas/cluster.status.json').read_text())"
    assert json.loads(ran(bundle, code=schema)[1])["title"] == "cluster.status --json"
    assert "_complete_pvefleet" in ran(bundle, "completion", "bash")[1]
    assert ran(bundle, "--complete", "--", "pvefleet cluster.stat")[1].split() == ["cluster.status"]


def test_on_a_machine_that_is_no_node_it_says_so(bundle: Path) -> None:
    if Path("/usr/bin/pvecm").exists():
        pytest.skip("this machine is a node")
    code, out, err = ran(bundle, "cluster.status")

    assert (code, out) == (2, "")
    assert "this host is not a Proxmox VE node" in err


def test_a_python_that_is_too_old_gets_one_line(bundle: Path) -> None:
    found = [shutil.which("python3.10"), *map(str, Path.home().glob(".pyenv/versions/3.10*/bin/python3"))]
    old = next((one for one in found if one and subprocess.run([one, "-V"], check=False).returncode == 0), None)
    if old is None:
        pytest.skip("there is no Python 3.10 here")
    code, out, err = ran(bundle, "cluster.status", python=old)

    assert (code, out, err.count("\n")) == (2, "", 1)
    assert err.startswith("error: pvefleet requires Python 3.11 or newer, but this is 3.10")


def test_half_of_it_says_so_and_is_put_on_no_node(bundle: Path, tmp_path: Path) -> None:
    half = tmp_path / "pvefleet.pyz"
    half.write_bytes(bundle.read_bytes()[:1_000_000])

    assert "This file is truncated" in ran(half, "cluster.status")[2]
    with pytest.raises(UsageError, match="is truncated"):
        single_file.read(half)
    assert single_file.read(bundle) == bundle.read_bytes()


def test_scripts_get_the_parsers(bundle: Path) -> None:
    text = "memory: 512\nname: web\n"
    code, out, err = ran(bundle, "parse", "guest_conf", stdin=text)
    assert (code, json.loads(out), err) == (0, guest_conf.parse(text), "")

    assert ran(bundle, "parse", "corosync_conf", stdin="totem {\n")[:2] == (13, "")
    assert "did you mean guest_conf?" in ran(bundle, "parse", "guestconf")[2]
