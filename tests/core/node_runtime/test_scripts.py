"""Loading the shell scripts that run on the nodes."""

from __future__ import annotations

import ast
import re
import subprocess
import sys
from pathlib import Path

import pytest

from pvefleet.core.node_runtime.scripts import shell_script
from tests.support.waiting import HANG_TIMEOUT_SECONDS

PRODUCT = Path(__file__).parents[3] / "pvefleet"


@pytest.mark.parametrize("newline", ["\n", "\r\n"])
def test_loaded_shell_script_receives_its_arguments_unchanged_and_can_call_prepended_functions(
    tmp_path, monkeypatch, newline
):
    (tmp_path / "scripted").mkdir()
    (tmp_path / "scripted/__init__.py").touch()
    (tmp_path / "scripted/greet.sh").write_text('# Print TEXT and $1.\n\nshow "$TEXT"\nshow "$1"\n', newline=newline)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.delitem(sys.modules, "scripted", raising=False)

    script = shell_script("scripted", "greet.sh", "show() { printf '%s\\n' \"$1\"; }", TEXT="it's $HOME; `id`")

    printed = subprocess.check_output(["sh", "-c", script, "greet", "second"], text=True, timeout=HANG_TIMEOUT_SECONDS)
    assert printed.splitlines() == ["it's $HOME; `id`", "second"]
    assert "#" not in script


@pytest.mark.slow
def test_every_shell_script_file_is_loaded_with_exactly_the_variables_that_it_uses():
    """ShellCheck takes an unassigned uppercase variable for an environment variable, so it misses a forgotten one."""
    environment = {"HOME", "IFS", "LC_ALL", "PATH", "PPID", "PWD", "TZ"}
    loaded, mismatches = {PRODUCT / "transport/ssh/askpass.sh"}, {}
    for module in PRODUCT.rglob("*.py"):
        source = module.read_text()
        for call in ast.walk(ast.parse(source)) if "shell_script(" in source else ():
            if isinstance(call, ast.Call) and ast.unparse(call.func) == "shell_script":
                loaded.add(path := module.with_name(ast.literal_eval(call.args[1])))
                code = re.sub(r"(?m)^\s*#.*", "", path.read_text())
                used = set(re.findall(r"\$\{?([A-Z][A-Z0-9_]+)", code)) - set(re.findall(r"\b([A-Z0-9_]+)=", code))
                used = {name for name in used - environment if not name.startswith("PVEFLEET_")}
                if different := used ^ {keyword.arg for keyword in call.keywords}:
                    mismatches[path.name] = different
    assert mismatches == {}
    assert loaded == set(PRODUCT.rglob("*.sh"))
