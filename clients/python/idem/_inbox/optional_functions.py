"""Functions that an inbox can do without, because earlier releases of the SQL, or their grants, lack them."""

from idem._transactions.transaction import Transaction

MAY_CALL = "SELECT has_function_privilege(to_regprocedure(CAST(:signature AS text)), 'EXECUTE') AS allowed"


class OptionalFunction:
    def __init__(self, signature: str) -> None:
        self.signature = signature
        self.is_allowed = False

    async def probe(self, transaction: Transaction) -> bool:
        """It asks until the answer is yes, so an update of the SQL needs no restart."""
        if not self.is_allowed:
            (row,) = await transaction.query(MAY_CALL, signature=self.signature)
            self.is_allowed = bool(row.allowed)
        return self.is_allowed
