use super::*;

fn unix(time: &str) -> i64 {
    crate::unix_time(&format!("{time}:00Z")).unwrap()
}

#[test]
fn the_next_time_is_upstreams() {
    // 2026-03-03 is a Tuesday. Berlin skips 02:00 on March 29, and repeats it on October 25.
    for (schedule, after, next) in [
        ("5/15 * * * *", "2026-03-03T10:05", Some("2026-03-03T10:20")),
        ("@weekly", "2026-03-03T10:05", Some("2026-03-08T00:00")),
        ("@every 90m", "2026-03-03T10:05", Some("2026-03-03T11:35")),
        ("0 0 13 * FRI", "2026-03-03T10:05", Some("2026-03-06T00:00")),
        ("0 0 */10 * fri", "2026-03-07T00:00", Some("2026-03-11T00:00")),
        ("0 0 ? apr-may mon", "2026-03-03T10:05", Some("2026-04-06T00:00")),
        ("0 0 29 2 *", "2026-03-03T10:05", Some("2028-02-29T00:00")),
        ("0 0 30 2 *", "2026-03-03T10:05", None),
        (", * * * *", "2026-03-03T10:05", None),
        ("TZ=Asia/Kolkata 0 12 * * *", "2026-03-03T10:05", Some("2026-03-04T06:30")),
        ("CRON_TZ=Europe/Berlin 30 2 * * *", "2026-03-28T12:00", Some("2026-03-30T00:30")),
        ("TZ=Europe/Berlin 30 2 * * *", "2026-10-25T00:30", Some("2026-10-25T01:30")),
    ] {
        assert_eq!(
            Schedule::parse(schedule, Tz::UTC).unwrap().next_after(unix(after)),
            next.map(unix),
            "{schedule}"
        );
    }
}

#[test]
fn errors_read_as_upstreams() {
    for (schedule, message) in [
        ("* * * *", "expected exactly 5 fields, found 4: [* * * *]"),
        ("0 0 * * 7", "end of range (7) above maximum (6): 7"),
        ("0 0 0 * *", "beginning of range (0) below minimum (1): 0"),
        ("5-1 * * * *", "beginning of range (5) beyond end of range (1): 5-1"),
        ("*/0 * * * *", "step of range should be a positive number: */0"),
        ("1-2-3 * * * *", "too many hyphens: 1-2-3"),
        ("0 0 L * *", r#"failed to parse int from L: strconv.Atoi: parsing "L": invalid syntax"#),
        ("@reboot", "unrecognized descriptor: @reboot"),
        ("@every 1d", r#"failed to parse duration @every 1d: time: unknown unit "d" in duration "1d""#),
        ("TZ=Mars @daily", "provided bad location Mars: unknown time zone Mars"),
    ] {
        assert_eq!(Schedule::parse(schedule, Tz::UTC).unwrap_err().to_string(), message);
    }
}
