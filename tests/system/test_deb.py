"""The Debian package: reproducible, clean under lintian, independent of the agent, and able to fail over guests."""

from __future__ import annotations

import os
import runpy
import shutil
import subprocess
import sys
from itertools import pairwise
from pathlib import Path

import pytest

from fabfile import ns
from lab.client import Lab
from pvefleet.facts.agent.black_box import FOLDER, UNIT
from pvefleet.features.agent import single_file
from pvefleet.features.agent.installation import PROGRAM as AGENT
from tests.support.console import run_on_console
from tests.support.corosync_lab import sh
from tests.support.labs import mark_lab_for_replacement
from tests.support.package import ROOT
from tests.support.waiting import wait_until
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

PACKAGED = "/usr/bin/pvefleet"
INSTALL, PURGE = "dpkg --install /root/pvefleet.deb", "dpkg --purge pvefleet"


def run(*argv: str | Path, **variables: str) -> str:
    result = subprocess.run(argv, env=os.environ | variables, capture_output=True, text=True, timeout=500, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def require(package: str) -> None:
    """Install the Debian package with the program of the same name. Only these tests need it."""
    if shutil.which(package):
        return
    if os.geteuid():
        pytest.skip(f"run as root: apt-get install {package}")
    install = f"apt-get install -qq --no-install-recommends -o DPkg::Lock::Timeout=300 {package}"
    run("sh", "-c", f"{install} || {{ apt-get update -qq && {install}; }}", DEBIAN_FRONTEND="noninteractive")


def build(directory: Path, **variables: str) -> Path:
    return Path(run(sys.executable, ROOT / "setup/deb.py", directory, **variables).strip())


@pytest.fixture(scope="module")
def deb(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build(tmp_path_factory.mktemp("deb"))


@pytest.fixture(scope="module")
def unpacked(deb: Path) -> Path:
    run("dpkg-deb", "--extract", deb, deb.parent / "root")
    return deb.parent / "root"


def test_debian_package_build_is_reproducible_across_time_zones_and_locales(deb: Path, tmp_path: Path) -> None:
    assert build(tmp_path, TZ="Asia/Tokyo", PYTHONHASHSEED="7", LC_ALL="C").read_bytes() == deb.read_bytes()


def test_lintian_reports_no_error_or_warning_for_the_debian_package(deb: Path) -> None:
    require("lintian")

    assert run("lintian", "--allow-root", "--no-override", "--fail-on", "error,warning", deb) == ""


def test_dpkg_sorts_the_debian_versions_in_release_order(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(ROOT / "setup")
    version = runpy.run_path(str(ROOT / "setup/deb.py"))["debian_version"]
    releases = [("0.2.0", 9), ("0.3.0.dev0", 1), ("0.3.0.dev0", 2), ("0.3.0rc1", 0), ("0.3.0", 0)]

    for older, newer in pairwise(releases):
        run("dpkg", "--compare-versions", version(*older), "lt", version(*newer))


def test_debian_package_documents_every_task_and_bundled_library(unpacked: Path) -> None:
    page = run("zcat", unpacked / "usr/share/man/man1/pvefleet.1.gz").replace("\\-", "-")
    notices = (unpacked / "usr/share/doc/pvefleet/copyright").read_text()

    assert [name for name in ns.task_names if f'.SS "{name}' not in page] == []
    assert [name for name in single_file.LIBRARIES if f"\n{name} " not in notices] == []
    assert all(b"Copyright" in single_file.license_text(name) for name in single_file.LIBRARIES)


COMPLETE = {
    "bash": """. "$R/bash-completion/completions/pvefleet"; ! complete -p fab || exit
        COMP_LINE='pvefleet cluster.stat' COMP_POINT=21; _complete_pvefleet pvefleet cluster.stat; echo $COMPREPLY""",
    "zsh": """fpath=($R/zsh/vendor-completions $fpath); autoload -U compinit; compinit -uD
        compadd() { print ${(P)@[-1]} }; words=(pvefleet cluster.stat) CURRENT=2 PREFIX=cluster.stat
        $_comps[pvefleet]""",
    "fish": "set fish_complete_path $R/fish/vendor_completions.d; complete -C 'pvefleet cluster.stat'",
}


@pytest.mark.parametrize("shell", COMPLETE)
def test_each_shell_loads_its_completions_from_the_debian_package(unpacked: Path, tmp_path: Path, shell: str) -> None:
    require(shell)
    variables = {"R": f"{unpacked}/usr/share", "PATH": f"{unpacked}/usr/bin:/usr/bin:/bin", "HOME": str(tmp_path)}

    assert run(shell, "-c", COMPLETE[shell], **variables) == "cluster.status\n"


def test_the_package_and_the_agent_are_installed_and_removed_in_any_order(
    deb: Path, operator: Operator, lab: Lab
) -> None:
    def on_node(script: str) -> str:
        code, output = sh(lab, "pve01", script, seconds=200)
        assert code == 0, output
        return output

    def found_in_path() -> str:
        return on_node("bash -lc 'command -v pvefleet' || true").strip()

    traces = f"find /etc/ssh /etc/systemd /usr {FOLDER} -xdev -path '*pvefleet*' 2>/dev/null; dpkg --audit"
    before = on_node(traces)
    assert lab.exec("pve01", ["sh", "-c", "cat >/root/pvefleet.deb"], stdin=deb.read_bytes())[0] == 0

    # The package alone works, and enables nothing.
    assert "note:" not in on_node(INSTALL)
    assert found_in_path() == PACKAGED
    on_node(f"pvefleet cluster.status && [ ! -e {FOLDER} ] && ! systemctl is-active {UNIT}.timer")

    # The agent gets its own copy. An upgrade of the package leaves that copy alone, and reports if it differs.
    on_node("pvefleet node.install pve01 --yes")
    assert found_in_path() == AGENT
    assert "note:" not in on_node(INSTALL)
    on_node(f"echo >>{AGENT}")
    assert f"{PACKAGED} node.install" in on_node(INSTALL)
    on_node(f"! cmp {AGENT} {PACKAGED} && {PACKAGED} node.install pve01 --yes && cmp {AGENT} {PACKAGED}")

    # Without the package, the agent's timer keeps recording.
    on_node(f"{PURGE} && [ ! -e {PACKAGED} ] && rm -f {FOLDER}/blackbox.zip {FOLDER}/begun")
    assert wait_until(lambda: sh(lab, "pve01", f"[ -s {FOLDER}/blackbox.zip ]")[0] == 0, 120)

    # Without the agent, the package keeps working.
    on_node(INSTALL)
    assert operator.fab("node.uninstall", "--yes").exit == 0
    assert found_in_path() == PACKAGED
    on_node(f"pvefleet cluster.status && cd / && grep {PACKAGED[1:]} /var/lib/dpkg/info/pvefleet.md5sums | md5sum -c")

    on_node(f"{PURGE} && rm /root/pvefleet.deb")
    assert on_node(traces) == before


@pytest.mark.usefixtures("operator")
def test_debian_package_on_a_surviving_node_fails_over_a_guest_of_a_dead_node(deb: Path, lab: Lab) -> None:
    mark_lab_for_replacement()
    assert lab.exec("pve03", ["sh", "-c", f"cat >/root/pvefleet.deb && {INSTALL}"], stdin=deb.read_bytes())[0] == 0
    lab.kill("pve02")
    assert wait_until(lambda: sh(lab, "pve03", "grep -q 'pve02.*\"online\": 0' /etc/pve/.members")[0] == 0, 60)
    failover = (PACKAGED, "guest.failover", "pve02", "--guests", "101", "--start", "all", "--off", "pve02=unplugged")

    plan = run_on_console(lab, "pve03", *failover, "--plan", "--json")
    assert plan.exit == 0, plan.out + plan.err
    result = run_on_console(lab, "pve03", *failover, "--confirm", plan.document["confirmation"])

    assert result.exit == 0, result.out + result.err
    assert sh(lab, "pve03", "qm status 101")[1].strip() == "status: running"
