"""An ORM's commit hooks in a batch.  Both Django and SQLAlchemy skip all later hooks when one raises."""

from collections.abc import Callable

from idem._common.redaction import ErrorHook


class IsolatedHook:
    """Reports a hook's error instead of raising it."""

    def __init__(self, hook: Callable[..., object], report: ErrorHook) -> None:
        self.hook = hook
        self.report = report

    def __call__(self, *arguments: object) -> None:
        try:
            self.hook(*arguments)
        except Exception as error:
            self.report(error)

    def __eq__(self, other: object) -> bool:
        """So that the application can still remove its listener."""
        return self.hook == other

    def __hash__(self) -> int:
        return hash(self.hook)
