import pyarrow as pa
import pyarrow.compute as pc


def net(orders: pa.RecordBatch) -> pa.RecordBatch:
    paid = orders.filter(pc.greater(orders["amount"], 0))
    return paid.append_column("net", pc.round(pc.divide(paid["amount"], 1.2), 2))
