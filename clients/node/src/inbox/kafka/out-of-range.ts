import type { Logger } from '../../common/policy.js';
import { labelOf, type Offset } from '../partition.js';

/** Says that Kafka lacks the record which was to be read next. */
export function logOutOfRange(logger: Logger, next: Offset, oldest: bigint): void {
  const loss =
    next.offset < oldest
      ? `has deleted offsets ${String(next.offset)} to ${String(oldest - 1n)} before they were consumed`
      : `ends before offset ${String(next.offset)}, so the partition was truncated or created anew`;
  logger.error(
    `idem: ${labelOf(next)}: Kafka ${loss}; going on at offset ${String(oldest)}. ` +
      'Have the missing events sent again',
  );
}
