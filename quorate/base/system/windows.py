"""The calls of Windows that Python does not offer. Only this package imports it, and only there.

Constants and structures have the names of Microsoft's reference for the Win32 API.
"""

from __future__ import annotations

import sys

assert sys.platform == "win32"

import _winapi
import contextlib
import ctypes
import errno
import msvcrt
from collections.abc import Callable, Iterator
from ctypes import POINTER, Structure, byref, c_int, c_size_t, c_uint64, sizeof
from ctypes.wintypes import BOOL, DWORD, HANDLE, LPCWSTR, LPVOID
from functools import cache
from typing import Any

_PROCESS_TERMINATE, _PROCESS_SET_QUOTA, _PROCESS_QUERY_LIMITED_INFORMATION = 0x1, 0x100, 0x1000
_EVENT_MODIFY_STATE = 0x2
_JOB_OBJECT_EXTENDED_LIMIT_INFORMATION = 9
_JOB_OBJECT_LIMIT_BREAKAWAY_OK, _JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE = 0x800, 0x2000
_LOCKFILE_FAIL_IMMEDIATELY, _LOCKFILE_EXCLUSIVE_LOCK = 0x1, 0x2
_ERROR_LOCK_VIOLATION = 33
_LOCKED_BYTE = 1 << 30  # Nobody else can read a locked byte, so it lies far beyond the content.

_kernel = ctypes.WinDLL("kernel32", use_last_error=True)


class _JobLimits(Structure):  # JOBOBJECT_EXTENDED_LIMIT_INFORMATION
    _fields_ = (
        ("TimeLimits", c_uint64 * 2),
        ("LimitFlags", DWORD),
        ("WorkingSetSizes", c_size_t * 2),
        ("ActiveProcessLimit", DWORD),
        ("Affinity", c_size_t),
        ("Classes", DWORD * 2),
        ("IoInfo", c_uint64 * 6),
        ("Memory", c_size_t * 4),
    )


class _Overlapped(Structure):
    _fields_ = (("Internal", c_size_t * 2), ("Offset", c_uint64), ("hEvent", HANDLE))


class _HostMemory(Structure):  # MEMORYSTATUSEX
    _fields_ = (
        ("dwLength", DWORD),
        ("dwMemoryLoad", DWORD),
        ("ullTotalPhys", c_uint64),
        ("Others", c_uint64 * 6),
    )


class _ProcessMemory(Structure):  # PROCESS_MEMORY_COUNTERS
    _fields_ = (
        ("cb", DWORD),
        ("PageFaultCount", DWORD),
        ("PeakWorkingSetSize", c_size_t),
        ("WorkingSetSize", c_size_t),
        ("Others", c_size_t * 6),
    )


def _declared(function: Any, result: type, *parameters: type) -> Callable[..., Any]:
    """Give *function* its types, and let it raise `OSError` if it returns zero."""

    def check(returned: Any, *_call: object) -> Any:
        if not returned:
            raise ctypes.WinError(ctypes.get_last_error())
        return returned

    function.restype, function.argtypes, function.errcheck = result, parameters, check
    declared: Callable[..., Any] = function
    return declared


_create_job = _declared(_kernel.CreateJobObjectW, HANDLE, LPVOID, LPCWSTR)
_limit_job = _declared(_kernel.SetInformationJobObject, BOOL, HANDLE, c_int, LPVOID, DWORD)
_assign_to_job = _declared(_kernel.AssignProcessToJobObject, BOOL, HANDLE, HANDLE)
_create_event = _declared(_kernel.CreateEventW, HANDLE, LPVOID, BOOL, BOOL, LPCWSTR)
_open_event = _declared(_kernel.OpenEventW, HANDLE, DWORD, BOOL, LPCWSTR)
_set_event = _declared(_kernel.SetEvent, BOOL, HANDLE)
_lock_file = _declared(_kernel.LockFileEx, BOOL, HANDLE, DWORD, DWORD, DWORD, DWORD, LPVOID)
_host_memory = _declared(_kernel.GlobalMemoryStatusEx, BOOL, LPVOID)
_process_memory = _declared(_kernel.K32GetProcessMemoryInfo, BOOL, HANDLE, LPVOID, DWORD)
_process_times = _declared(_kernel.GetProcessTimes, BOOL, HANDLE, *[LPVOID] * 4)
_set_standard_handle = _declared(_kernel.SetStdHandle, BOOL, DWORD, HANDLE)
command_line: Callable[[], str] = _declared(_kernel.GetCommandLineW, LPCWSTR)


class Job:
    """A process and all that it starts from now on.

    Windows kills them when the job is closed, or when the process that has created it ends.
    """

    def __init__(self, pid: int) -> None:
        self._handle = _create_job(None, None)
        flags = _JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE | _JOB_OBJECT_LIMIT_BREAKAWAY_OK
        limits = _JobLimits(LimitFlags=flags)
        kind = _JOB_OBJECT_EXTENDED_LIMIT_INFORMATION
        _limit_job(self._handle, kind, byref(limits), sizeof(limits))
        # Access is denied if the process has ended already.
        access = _PROCESS_SET_QUOTA | _PROCESS_TERMINATE
        with contextlib.suppress(PermissionError), _process(pid, access) as process:
            _assign_to_job(self._handle, process)

    def close(self) -> None:
        _winapi.CloseHandle(self._handle)


def terminate(pid: int, status: int) -> None:
    """End the process at once, with this exit status."""
    with _process(pid, _PROCESS_TERMINATE) as process:
        _winapi.TerminateProcess(process, DWORD(status).value)


def has_ended(pid: int) -> bool:
    """Whether the process has ended. After the first call, no other process can get its id."""
    try:
        return _winapi.WaitForSingleObject(_kept_open(pid), 0) != _winapi.WAIT_TIMEOUT
    except OSError:
        return True


def process_status(pid: int) -> tuple[bool, int, int]:
    """Whether the process runs, when it has started, and its resident bytes."""
    with _process(pid, _PROCESS_QUERY_LIMITED_INFORMATION | _winapi.SYNCHRONIZE) as process:
        started, unused, memory = c_uint64(), c_uint64(), _ProcessMemory()
        # Only the first of the four times is needed: that of the creation.
        _process_times(process, byref(started), *[byref(unused)] * 3)
        _process_memory(process, byref(memory), sizeof(memory))
        is_running = _winapi.WaitForSingleObject(process, 0) == _winapi.WAIT_TIMEOUT
    return is_running, started.value, memory.WorkingSetSize


def memory_bytes() -> int:
    """The host's physical memory."""
    status = _HostMemory(dwLength=sizeof(_HostMemory))
    _host_memory(byref(status))
    return int(status.ullTotalPhys)


def create_event(name: str) -> Callable[[], bool]:
    """Return a function that says whether `set_event` was called since it was last asked."""
    event = _create_event(None, False, False, name)  # It resets itself, and is not set at first.
    return lambda: _winapi.WaitForSingleObject(event, 0) != _winapi.WAIT_TIMEOUT


def set_event(name: str) -> None:
    """Raises `FileNotFoundError` if no process has created the event."""
    with _closing(_open_event(_EVENT_MODIFY_STATE, False, name)) as event:
        _set_event(event)


def lock(descriptor: int, *, is_shared: bool, waits: bool) -> None:
    """See `files.lock`."""
    flags = 0 if is_shared else _LOCKFILE_EXCLUSIVE_LOCK
    flags |= 0 if waits else _LOCKFILE_FAIL_IMMEDIATELY
    place = _Overlapped(Offset=_LOCKED_BYTE)
    try:
        _lock_file(msvcrt.get_osfhandle(descriptor), flags, 0, 1, 0, byref(place))  # One byte.
    except OSError as error:
        if error.winerror == _ERROR_LOCK_VIOLATION:
            raise BlockingIOError(errno.EAGAIN, error.strerror) from None
        raise


def set_standard_handle(number: int, descriptor: int) -> None:
    """Let child processes inherit this file as their output 1 or 2."""
    kind = _winapi.STD_OUTPUT_HANDLE if number == 1 else _winapi.STD_ERROR_HANDLE
    _set_standard_handle(kind, msvcrt.get_osfhandle(descriptor))


def split_command_line(line: str) -> list[str]:
    """The arguments in *line*, by the usual rules of Windows."""
    shell = ctypes.WinDLL("shell32", use_last_error=True)
    count = c_int()
    split = _declared(shell.CommandLineToArgvW, POINTER(LPCWSTR), LPCWSTR, LPVOID)
    words = split(line, byref(count))
    return list(words[: count.value])


@cache
def _kept_open(pid: int) -> int:
    return _winapi.OpenProcess(_winapi.SYNCHRONIZE, False, pid)


def _process(pid: int, access: int) -> contextlib.AbstractContextManager[int]:
    return _closing(_winapi.OpenProcess(access, False, pid))


@contextlib.contextmanager
def _closing(handle: int) -> Iterator[int]:
    try:
        yield handle
    finally:
        _winapi.CloseHandle(handle)
