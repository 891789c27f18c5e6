import { Misuse } from './faults.js';

const MILLISECONDS = { ms: 1, s: 1000, min: 60_000, h: 3_600_000, d: 86_400_000 };

/**
 * A length of time, as a number with its unit: `'500ms'`, `'10s'`, `'5min'`, `'24h'` or `'35d'`. A bare number is
 * refused.
 *
 * @category Setup
 */
export type Duration = `${number}ms` | `${number}s` | `${number}min` | `${number}h` | `${number}d`;

export function millisecondsOf(option: string, duration: Duration): number {
  const [, amount, unit] = /^(\d{1,12}(?:\.\d+)?) ?(ms|s|min|h|d)$/.exec(duration) ?? [];
  if (!unit) {
    throw new Misuse(`${option} needs a number and a unit, like '500ms', '10s', '5min', '24h' or '35d'`);
  }
  return Math.round(Number(amount) * MILLISECONDS[unit as keyof typeof MILLISECONDS]);
}

/** As the text of an SQL interval. */
export function intervalOf(option: string, duration: Duration | undefined): string | null {
  return duration === undefined ? null : `${String(millisecondsOf(option, duration))} milliseconds`;
}

/**
 * For a delay, which may come from data.  So any finite number will do, and anything else gives undefined, instead of
 * an error that would stop a consumer.
 */
export function signedMillisecondsOf(delay: unknown): number | undefined {
  const [, amount, unit] =
    /^(-?[\d.]+(?:e[-+]?\d+)?) ?(ms|s|min|h|d)$/.exec(typeof delay === 'string' ? delay : '') ?? [];
  const milliseconds = Math.round(Number(amount) * MILLISECONDS[unit as keyof typeof MILLISECONDS]);
  return Number.isFinite(milliseconds) ? milliseconds : undefined;
}
