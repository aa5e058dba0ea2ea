"""Test the cluster log of the emulated pmxcfs, which keeps a limited number of entries."""

from __future__ import annotations

import json
import sys
import threading
from collections.abc import Iterator

import pytest

from lab.pve.pmxcfs import kvstore
from lab.pve.pmxcfs.cluster_info import Members
from lab.pve.pmxcfs.kvstore import KvStore


def _store() -> KvStore:
    """Return a store that receives its own messages, as a member of a corosync process group does."""
    sent: list[KvStore] = []
    store = KvStore(Members("pve01"), "10.0.0.1", lambda data: sent[0].deliver((1, 1), data))
    sent.append(store)
    return store


def _messages(store: KvStore) -> list[str]:
    return [row["msg"] for row in json.loads(store.clusterlog())["data"]]


def test_cluster_log_drops_its_oldest_entries_when_full(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kvstore, "MAX_LOG", 3)
    store = _store()
    for number in range(5):
        store.log(tag="qm", pid=1, user="root@pam", message=str(number))
    assert _messages(store) == ["4", "3", "2"]


@pytest.fixture
def frequent_thread_switches() -> Iterator[None]:
    """Make the interpreter switch threads as often as possible."""
    before = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    yield
    sys.setswitchinterval(before)


@pytest.mark.usefixtures("frequent_thread_switches")
def test_full_cluster_log_accepts_concurrent_writes_from_several_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kvstore, "MAX_LOG", 50)
    store, failed = _store(), list[BaseException]()

    def work() -> None:
        try:
            for number in range(400):
                store.log(tag="qm", pid=1, user="root@pam", message=str(number))
        except RuntimeError as error:
            failed.append(error)

    threads = [threading.Thread(target=work) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert not failed
    assert len(_messages(store)) == 50
