//! A page that links the reports of several runs.

use super::page::{escape, head};

/// One run on that page.
#[derive(Clone, Debug)]
pub struct IndexRow {
    /// What was run, in a line.
    pub about: String,
    /// Whether it ended as it should.
    pub passed: bool,
    /// Its report, relative to the page; none where the run could not be done.
    pub link: Option<String>,
}

/// The page.
pub fn index(rows: &[IndexRow]) -> String {
    let verdict = |passed| if passed { ("well", "Passed") } else { ("wrong", "Failed") };
    let (class, all) = verdict(rows.iter().all(|row| row.passed));
    let mut page = head(class, all, "Consistency check") + "<table>";
    for row in rows {
        let (class, verdict) = verdict(row.passed);
        let link = match &row.link {
            Some(link) => format!("<a href=\"{}\">report</a>", escape(link)),
            None => "did not complete".to_owned(),
        };
        let about = escape(&row.about);
        page += &format!("<tr><td class=\"{class}\">{verdict}</td><td>{about}</td><td>{link}</td></tr>");
    }
    page + "</table></body></html>\n"
}
