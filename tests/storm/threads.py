"""Threads whose exceptions are not lost, and that do not keep an interrupted run alive."""

import threading
from collections.abc import Callable


class Threads:
    def __init__(self) -> None:
        self._threads: list[threading.Thread] = []
        self._errors: list[Exception] = []

    def start[T](self, job: Callable[[T], object], argument: T) -> None:
        def guarded() -> None:
            try:
                job(argument)
            except Exception as error:
                self._errors.append(error)

        self._threads.append(threading.Thread(target=guarded, daemon=True))
        self._threads[-1].start()

    def join(self) -> None:
        """Waits for all threads, and raises the first exception."""
        for thread in self._threads:
            thread.join()
        if self._errors:
            raise self._errors[0]
