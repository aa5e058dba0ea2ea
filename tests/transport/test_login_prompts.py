"""Tests for which ssh login prompts reach the operator. The tests run the real askpass program in place of ssh."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from tempfile import mkdtemp

import pytest

from pvefleet.transport.environment import Environment
from pvefleet.transport.ssh import login_prompts
from pvefleet.transport.ssh.login_prompts import LoginDialog, with_prompts
from tests.support.waiting import wait_until

pytestmark = pytest.mark.clocked

PASSWORD, CODE = "root@{node}'s password:", "Verification code:"


@pytest.fixture
def shown_prompts(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Return the list of prompts that the operator is shown. Each answer ends with the number of its prompt."""
    prompts: list[str] = []

    def ask(prompt: str) -> str:
        prompts.append(prompt.strip())
        return f"$ecret \\{len(prompts)}"

    monkeypatch.setattr(login_prompts, "_operator", login_prompts._Operator())
    monkeypatch.setattr(login_prompts, "current_environment", lambda: Environment({}, interactive=True))
    monkeypatch.setattr(login_prompts.getpass, "getpass", ask)
    return prompts


@pytest.fixture
def login(tmp_path: Path) -> Callable[..., list[str]]:
    def run(node: str, *prompts: str, cluster: str = "lab", by_node: bool = True, accepted: bool = True) -> list[str]:
        """Pass each prompt to the askpass program, and return the answers."""
        answers: list[str] = []
        dialog = LoginDialog(cluster, node, Path(mkdtemp(dir=tmp_path)), lambda: askpass.kill())
        environment = dialog.environment({"PATH": os.environ["PATH"]})
        for prompt in prompts:
            argv = (environment["SSH_ASKPASS"], prompt.format(node=node))
            with subprocess.Popen(argv, env=environment, stdout=-1, stderr=-1, text=True) as askpass:
                line = next(line for line in askpass.stderr if line.startswith(dialog.mark))
                dialog.submit(line.removeprefix(dialog.mark).strip(), by_node=by_node)
                answers += askpass.stdout.read().splitlines()
        dialog.end(logged_in=accepted)
        return answers

    return run


def test_ssh_password_is_prompted_once_and_a_verification_code_once_per_node(shown_prompts, login) -> None:
    results = with_prompts([partial(login, node, PASSWORD, CODE) for node in ("pve01", "pve02", "pve03")])

    assert {password for password, _ in results} == {"$ecret \\1"}
    assert len({code for _, code in results}) == 3
    assert sorted(shown_prompts[1:]) == [f"(pve0{number}) {CODE}" for number in (1, 2, 3)]


def test_second_password_prompt_waits_for_the_result_of_the_first_login(shown_prompts, login, tmp_path: Path) -> None:
    def slow_login() -> None:
        dialog = LoginDialog("lab", "pve01", Path(mkdtemp(dir=tmp_path)), lambda: None)
        dialog.submit(PASSWORD.format(node="pve01"), by_node=True)
        assert wait_until(lambda: any("pve02" in prompt.text for prompt in login_prompts._operator.waiting))
        time.sleep(0.3)
        dialog.end(logged_in=True)

    def late_login() -> None:
        assert wait_until(lambda: shown_prompts and not login_prompts._operator.waiting)
        login("pve02", PASSWORD)

    with_prompts([slow_login, late_login])

    assert shown_prompts == ["root@pve01's password:"]


def test_ssh_reconnection_reuses_the_password_but_never_prompts(shown_prompts, login) -> None:
    with_prompts([partial(login, "pve01", PASSWORD, CODE)])

    assert login("pve01", PASSWORD, CODE) == ["$ecret \\1"]
    assert len(shown_prompts) == 2


def test_cached_ssh_password_is_not_sent_to_another_cluster_or_to_a_jump_host(shown_prompts, login) -> None:
    with_prompts([partial(login, "pve01", PASSWORD)])

    assert login("other01", PASSWORD, cluster="other") == []
    assert login("pve01", PASSWORD, by_node=False) == []


def test_rejected_ssh_password_is_not_tried_on_other_nodes(shown_prompts, login) -> None:
    with_prompts([partial(login, "pve01", PASSWORD, accepted=False)])

    assert login("pve02", PASSWORD) == []


def test_operator_is_prompted_again_if_a_node_has_a_different_ssh_password(shown_prompts, login) -> None:
    with_prompts([partial(login, "pve01", PASSWORD)])

    assert with_prompts([partial(login, "pve02", PASSWORD, PASSWORD)]) == [["$ecret \\1", "$ecret \\2"]]
