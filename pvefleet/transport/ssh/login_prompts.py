"""Pass the prompts of background ``ssh`` processes to the operator, for ``transport = "openssh-interactive"``.

The operator is asked only while a command opens its connections, before any timeout or progress display starts. A
password that has worked is kept in memory for the cluster's other nodes and for reconnections. A one-time code is not.
"""

from __future__ import annotations

import getpass
import os
import re
import secrets
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from pvefleet.transport.environment import current_environment
from pvefleet.transport.fanout import start_in_background

T = TypeVar("T")

_ASKPASS = Path(__file__).with_name("askpass.sh")
_REUSABLE = re.compile(r"(\(\S+\) |\S+'s )?password:|enter passphrase for key .*:", re.IGNORECASE)
_TICK = 0.05
_VERDICT_SECONDS = 15.0
"""Seconds to wait for the result of an answer before the next node's prompt is shown."""


@dataclass(frozen=True, slots=True)
class _Prompt:
    """A prompt of one login. *key* identifies the prompts that take the same answer, and is empty if none does."""

    dialog: LoginDialog
    text: str
    key: str


class _Operator:
    """The prompts that wait for the operator, and the answers that have worked, by cluster and key."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.is_present = False
        self.waiting: list[_Prompt] = []
        self.saved: dict[tuple[str, str], str] = {}
        self.answered_at = 0.0
        self.current: LoginDialog | None = None


_operator = _Operator()


class LoginDialog:
    """The prompts of one ``ssh`` process.

    Args:
        directory: a private directory for the FIFO.
        give_up: ends the process. It is called if a prompt cannot be answered.
    """

    def __init__(self, cluster: str, node: str, directory: Path, give_up: Callable[[], None]) -> None:
        self.mark = f"pvefleet-prompt-{secrets.token_hex(8)} "
        """The start of a line on standard error that contains a prompt. A server's banner cannot know it."""
        self.is_unanswered = False
        self.is_over = False
        self._cluster, self._node, self._give_up = cluster, node, give_up
        self._answers: dict[str, str] = {}
        self._tried: set[tuple[str, str]] = set()
        self._path = directory / "answers"
        os.mkfifo(self._path, 0o600)
        self._fifo = os.open(self._path, os.O_RDWR | os.O_NONBLOCK)

    @property
    def has_answered(self) -> bool:
        """Whether any answer has been sent."""
        return bool(self._tried)

    def environment(self, variables: Mapping[str, str]) -> dict[str, str]:
        """Return *variables* with those that make ``ssh`` prompt here. Before OpenSSH 8.4, that requires DISPLAY."""
        askpass = {"SSH_ASKPASS": str(_ASKPASS), "SSH_ASKPASS_REQUIRE": "force"}
        markers = {"PVEFLEET_PROMPT_MARK": self.mark, "PVEFLEET_ANSWERS": str(self._path)}
        return {**variables, "DISPLAY": variables.get("DISPLAY") or ":0", **askpass, **markers}

    def submit(self, text: str, *, by_node: bool) -> None:
        """Answer a prompt, or queue it for the operator. Unless *by_node*, a jump host or proxy is asking."""
        # The origin is part of the key, so that a jump host never receives a node's password, whatever it asks.
        key = f"node {text.replace(f'@{self._node}', '@')}" if by_node else f"proxy {text}"
        label = text if f"@{self._node}" in text or not by_node else f"({self._node}) {text}"
        prompt = _Prompt(self, label, key if _REUSABLE.fullmatch(text) else "")
        with _operator.lock:
            if self.answer_from_memory(prompt):
                return
            if _operator.is_present:
                _operator.waiting.append(prompt)
                return
        self.decline()

    def answer_from_memory(self, prompt: _Prompt) -> bool:
        """Answer with a saved password, unless this login has tried it. The caller holds the lock."""
        # During cluster.discover, the first node is not known to belong to a cluster yet.
        saved = _operator.saved.get((self._cluster, prompt.key)) or _operator.saved.get(("", prompt.key))
        if not saved or (prompt.key, saved) in self._tried:
            return False
        self.answer(prompt, saved)
        return True

    def answer(self, prompt: _Prompt, text: str) -> None:
        """Send *text* to ``ssh``. The caller holds the lock."""
        if prompt.key:
            self._answers[prompt.key] = text
        self._tried.add((prompt.key, text))
        if not self.is_over:
            with suppress(OSError):
                os.write(self._fifo, f"{text}\n".encode(errors="surrogateescape"))

    def decline(self) -> None:
        """End the login without an answer. An empty answer would count as a failed attempt on the server."""
        self.is_unanswered = True
        self._give_up()

    def end(self, *, logged_in: bool) -> None:
        """Record the result of the login. This may be called twice."""
        with _operator.lock:
            if logged_in:
                _operator.saved |= {(self._cluster, key): text for key, text in self._answers.items()}
            if not self.is_over:
                self.is_over = True
                os.close(self._fifo)


def last_prompt_activity() -> float:
    """Return the monotonic time at which a prompt was last open. The timeout of a login counts from then."""
    return time.monotonic() if _operator.waiting else _operator.answered_at


def with_prompts(logins: Sequence[Callable[[], T]]) -> list[T]:
    """Run *logins* in parallel, and show their prompts on the terminal, if there is one. Return their results."""
    # Only the main thread restores the terminal's echo after an interrupt.
    can_ask = current_environment().interactive and threading.current_thread() is threading.main_thread()
    _operator.is_present |= can_ask
    try:
        results = []
        for pending in [start_in_background(login) for login in logins]:
            while True:
                try:
                    results.append(pending(_TICK if can_ask else None))
                    break
                except TimeoutError:
                    _ask_waiting_prompts()
        return results
    finally:
        if can_ask:
            with _operator.lock:
                _operator.is_present, unanswered, _operator.waiting = False, _operator.waiting, []
            for prompt in unanswered:
                prompt.dialog.decline()


def _ask_waiting_prompts() -> None:
    """Complete one login after the other, so that a mistyped password is tried on only one node."""
    while _operator.waiting:
        current = _operator.current
        prompt = next((prompt for prompt in _operator.waiting if prompt.dialog is current), None)
        if prompt is None:
            if current and not current.is_over and time.monotonic() < _operator.answered_at + _VERDICT_SECONDS:
                time.sleep(_TICK)
                continue
            prompt = _operator.waiting[0]
        _operator.current = prompt.dialog
        _ask(prompt)


def _ask(prompt: _Prompt) -> None:
    dialog = prompt.dialog
    with _operator.lock:
        is_settled = dialog.is_over or dialog.answer_from_memory(prompt)
    try:
        if not is_settled:
            text = getpass.getpass(f"{prompt.text} ")
            with _operator.lock:
                dialog.answer(prompt, text)
    except EOFError:
        dialog.decline()
    with _operator.lock:
        _operator.answered_at = time.monotonic()
        _operator.waiting.remove(prompt)
