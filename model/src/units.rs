//! Parses and formats human-readable durations and sizes.

use std::time::Duration;

/// Units of time in milliseconds, the largest first.
const TIME_UNITS: [(&str, u64); 5] =
    [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];

/// Largest value in a manifest: beyond it, JSON readers that use floats lose digits.
const MAX_WHOLE: u128 = 1 << 53;

/// `250ms`, `10s`, `5m`, `1h`, `2d`, also with a fraction (`1.5s`), to whole milliseconds.
pub fn duration_ms(text: &str) -> Option<u64> {
    let (number, unit) = split(text);
    whole(number, unit_ms(unit)?)
}

/// The form of command-line options: as [`duration_ms`], but rounded to nanoseconds, and in seconds if there is no unit.
pub fn duration(text: &str) -> Option<Duration> {
    let (number, unit) = split(text.strip_prefix(['+', '-']).unwrap_or(text));
    let unit_ns = unit_ms(if unit.is_empty() { "s" } else { unit })? * 1_000_000;
    let ns = scale(number, 2 * unit_ns)?.div_ceil(2);
    let duration = Duration::new((ns / 1_000_000_000).try_into().ok()?, (ns % 1_000_000_000) as u32);
    (ns == 0 || !text.starts_with('-')).then_some(duration)
}

/// `64KiB`, `128MB`, `1 GiB` or a plain number, to bytes.
pub fn size_bytes(text: &str) -> Option<u64> {
    let (number, unit) = split(text);
    let factor = match unit.to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "tb" => 1_000_000_000_000,
        "kib" => 1 << 10,
        "mib" => 1 << 20,
        "gib" => 1 << 30,
        "tib" => 1 << 40,
        _ => return None,
    };
    whole(number, factor)
}

fn unit_ms(unit: &str) -> Option<u128> {
    TIME_UNITS.iter().find(|(name, _)| *name == unit).map(|(_, ms)| u128::from(*ms))
}

/// The digits and points at the start, and the unit.
fn split(text: &str) -> (&str, &str) {
    let text = text.trim();
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    (&text[..end], text[end..].trim_start())
}

/// A decimal number of any length times `factor`, rounded down.
fn scale(number: &str, factor: u128) -> Option<u128> {
    let (integer, fraction) = number.split_once('.').unwrap_or((number, ""));
    if fraction.contains('.') || integer.is_empty() && fraction.is_empty() {
        return None;
    }
    let integer: u128 = if integer.is_empty() { 0 } else { integer.parse().ok()? };
    let fraction =
        fraction.bytes().rev().fold(0, |sum, digit| (sum + u128::from(digit - b'0') * factor) / 10);
    integer.checked_mul(factor)?.checked_add(fraction)
}

/// The product if it is a whole number to the precision of a float, so that a generated `0.3333333333333333m` is 20 seconds.
fn whole(number: &str, factor: u128) -> Option<u64> {
    // Fixed point, with 64 bits of fraction.
    let exact = scale(number, factor << 64)?;
    let rounded = (exact >> 63).div_ceil(2);
    (rounded <= MAX_WHOLE && exact.abs_diff(rounded << 64) <= exact >> 51).then_some(rounded as u64)
}

/// Milliseconds in the largest unit that gives a whole number.
pub fn show_duration(ms: u64) -> String {
    for (unit, factor) in TIME_UNITS {
        if ms >= factor && ms.is_multiple_of(factor) {
            return format!("{}{unit}", ms / factor);
        }
    }
    format!("{ms}ms")
}

/// Bytes in the largest binary unit that they reach.
pub fn show_size(bytes: u64) -> String {
    for (unit, shift) in [("GiB", 30u32), ("MiB", 20), ("KiB", 10)] {
        if bytes >= 1 << shift {
            let value = bytes as f64 / (1u64 << shift) as f64;
            return if value.fract() == 0.0 {
                format!("{value:.0} {unit}")
            } else {
                format!("{value:.1} {unit}")
            };
        }
    }
    format!("{bytes} B")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations() {
        assert_eq!(duration_ms("250ms"), Some(250));
        assert_eq!(duration_ms("1.5s"), Some(1500));
        assert_eq!(duration_ms("1h"), Some(3_600_000));
        for wrong in ["", "5", "5 parsecs", "-1s", "s", "1.2.3s", "99999999999999999d"] {
            assert_eq!(duration_ms(wrong), None, "{wrong}");
        }
        assert_eq!(show_duration(90_000), "90s");
        assert_eq!(show_duration(7_200_000), "2h");
    }

    #[test]
    fn decimal_fractions_are_exact() {
        assert_eq!(duration_ms("4.1m"), Some(246_000));
        for tenths in 0..10_000 {
            let number = format!("{}.{}", tenths / 10, tenths % 10);
            assert_eq!(duration_ms(&format!("{number}h")), Some(tenths * 360_000), "{number}");
            assert_eq!(size_bytes(&format!("{number}MB")), Some(tenths * 100_000), "{number}");
            assert_eq!(duration(&format!("{number}m")), Some(Duration::from_secs(tenths * 6)), "{number}");
        }
        assert_eq!((duration_ms("0.5ms"), duration_ms(".s"), size_bytes("0.1TiB")), (None, None, None));
    }

    #[test]
    fn what_is_whole_in_floats_is_accepted() {
        for ms in 0..100_000 {
            let days = ms as f64 / 86_400e3;
            assert_eq!(duration_ms(&format!("{days}d")), Some(ms), "{days}");
        }
        assert_eq!([" .5 s ", "5.ms", "005ms"].map(duration_ms), [Some(500), Some(5), Some(5)]);
        assert_eq!(duration_ms(&format!("1.{}1s", "0".repeat(60))), Some(1_000));
        assert_eq!(size_bytes("8192TiB"), Some(1 << 53));
    }

    #[test]
    fn options_take_bare_seconds_a_sign_and_parts_of_a_millisecond() {
        let ns = |text| duration(text).map(|duration| duration.as_nanos());
        assert_eq!(["2", "+2s", "0.5ms", "-0"].map(ns), [2_000_000_000, 2_000_000_000, 500_000, 0].map(Some));
        assert_eq!(ns("0.0000000016"), Some(2));
        assert_eq!(["", "-1s", "1e3", "3 days", "99999999999999999999d"].map(ns), [None; 5]);
    }

    #[test]
    fn sizes() {
        assert_eq!(size_bytes("64KiB"), Some(65536));
        assert_eq!(size_bytes("128MB"), Some(128_000_000));
        assert_eq!(size_bytes("12"), Some(12));
        assert_eq!(size_bytes("12 llamas"), None);
        assert_eq!(show_size(8 << 20), "8 MiB");
        assert_eq!(show_size(1536), "1.5 KiB");
    }
}
