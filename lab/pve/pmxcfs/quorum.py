"""A libquorum client that reports whether this node's partition is quorate."""

from __future__ import annotations

import select
from collections.abc import Callable
from ctypes import CFUNCTYPE, POINTER, Structure, byref, c_int, c_uint32, c_uint64

from .corolib import CS_OK, DISPATCH_ALL, CorosyncError, check, library, retry

_TRACK_CURRENT_AND_CHANGES = 0x01 | 0x02
_QUERY_TIMEOUT = 2.0
_Notify = CFUNCTYPE(None, c_uint64, c_uint32, c_uint64, c_uint32, POINTER(c_uint32))


class _Callbacks(Structure):
    _fields_ = [("notify", _Notify)]


class Quorum:
    """A connection to corosync's quorum service."""

    def __init__(self, notify: Callable[[bool], None]) -> None:
        """Connect and track quorum. `dispatch` calls `notify` with the initial state and with each change.

        Raises:
            CorosyncError: corosync is not running or not ready yet.
        """
        self._lib = library("quorum", 5)
        self._handle = c_uint64()
        self._quorate = False

        def on_notification(_handle: int, quorate: int, *_view: object) -> None:
            self._quorate = bool(quorate)
            notify(self._quorate)

        self._callbacks = _Callbacks(_Notify(on_notification))
        kind = c_uint32()
        code = self._lib.quorum_initialize(byref(self._handle), byref(self._callbacks), byref(kind))
        check("quorum_initialize", code)
        try:
            check("quorum_trackstart", self._lib.quorum_trackstart(self._handle, c_uint32(_TRACK_CURRENT_AND_CHANGES)))
        except CorosyncError:
            self.close()
            raise

    @property
    def fd(self) -> int:
        """The file descriptor that becomes readable when `dispatch` has events to process."""
        fd = c_int()
        check("quorum_fd_get", self._lib.quorum_fd_get(self._handle, byref(fd)))
        return fd.value

    def dispatch(self) -> None:
        """Run the callback for every pending change.

        Raises:
            CorosyncError: the connection to corosync was lost.
        """
        check("quorum_dispatch", self._lib.quorum_dispatch(self._handle, c_int(DISPATCH_ALL)))

    def is_quorate(self) -> bool:
        """Return whether the partition is quorate now. Corosync is queried only if a notification is pending.

        Corosync sends the notification before it delivers messages sent in the new state. A failed query counts as no
        quorum.
        """
        if not select.select([self.fd], [], [], 0)[0]:
            return self._quorate
        quorate = c_int()
        code = retry(lambda: int(self._lib.quorum_getquorate(self._handle, byref(quorate))), _QUERY_TIMEOUT)
        return code == CS_OK and bool(quorate.value)

    def close(self) -> None:
        """Disconnect."""
        self._lib.quorum_finalize(self._handle)
