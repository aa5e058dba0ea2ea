"""Tests for predicting whether root on one node can log in to another node over SSH without a prompt."""

from __future__ import annotations

import base64
import hashlib
import hmac

import pytest

from pvefleet.facts.quorum.preflight import SshKeys
from pvefleet.model.nodes.ssh_trust import may_log_in

HOST, USER = "ssh-ed25519 AAAAhost", "ssh-rsa AAAAuser"
NAMES = ("10.77.0.4", "pve04")


def hashed(name: str) -> str:
    salt = b"salt" * 5
    digest = hmac.new(salt, name.encode(), hashlib.sha1).digest()
    return f"|1|{base64.b64encode(salt).decode()}|{base64.b64encode(digest).decode()}"


def source(*known: str, user: str = f"{USER} root@pve01") -> SshKeys:
    return SshKeys(user, ("ssh-ed25519 AAAAother",), frozenset(), known)


TARGET = SshKeys("", (HOST,), frozenset({USER}), ())


@pytest.mark.parametrize(
    "known", [f"10.77.0.4 {HOST}", f"pve04,10.1.1.1 {HOST} comment", f"{hashed('10.77.0.4')} {HOST}", f"PVE04 {HOST}"]
)
def test_ssh_login_is_possible_if_the_user_key_is_authorized_and_the_host_key_is_known(known: str) -> None:
    assert may_log_in(source("pve02 ssh-ed25519 AAAAhost", known), TARGET, NAMES)


def test_known_hosts_lookup_ignores_the_case_of_the_host_name() -> None:
    for known in (f"pve04 {HOST}", f"{hashed('pve04')} {HOST}"):
        assert may_log_in(source(known), TARGET, ("PVE04",))


@pytest.mark.parametrize(
    "known",
    [
        f"10.77.0.5 {HOST}",
        "10.77.0.4 ssh-ed25519 AAAAanother",
        f"{hashed('10.77.0.5')} {HOST}",
        f"|1|not-base-64| {HOST}",
        f"@revoked 10.77.0.4 {HOST}",
    ],
)
def test_ssh_login_is_not_possible_without_a_matching_known_hosts_entry(known: str) -> None:
    assert not may_log_in(source(known), TARGET, NAMES)


def test_ssh_login_is_not_possible_without_an_authorized_user_key() -> None:
    known = f"10.77.0.4 {HOST}"
    assert not may_log_in(source(known, user=""), TARGET, NAMES)
    assert not may_log_in(source(known, user="ssh-rsa AAAAsomebody"), TARGET, NAMES)
