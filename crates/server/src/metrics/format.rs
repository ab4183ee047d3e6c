//! The two text formats of `/metrics`, and the choice between them.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    /// Prometheus' text format 0.0.4.
    Classic,
    OpenMetrics,
}

impl Format {
    /// The format for an `Accept` header. As in etcd, a wildcard selects the classic one.
    pub(crate) fn negotiate(accept: &str) -> Self {
        let weight = |media_type: &str| {
            let ranges = accept.split(',').filter_map(|range| {
                let mut parts = range.split(';').map(str::trim);
                parts.next()?.eq_ignore_ascii_case(media_type).then_some(())?;
                parts
                    .find_map(|part| part.strip_prefix("q="))
                    .map_or(Some(1.0), |q| q.parse().ok())
            });
            ranges.fold(0.0, f32::max)
        };
        let open_metrics = weight("application/openmetrics-text");
        if open_metrics > 0.0 && open_metrics >= weight("text/plain") {
            Self::OpenMetrics
        } else {
            Self::Classic
        }
    }

    pub(crate) fn content_type(self) -> &'static str {
        match self {
            Self::Classic => "text/plain; version=0.0.4; charset=utf-8",
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }

    /// Converts an OpenMetrics page to this format. The classic format appends `_total` to counter names.
    pub(crate) fn convert(self, page: String) -> String {
        if self == Self::OpenMetrics {
            return page;
        }
        let mut classic = String::with_capacity(page.len());
        for family in page.trim_end_matches("# EOF\n").split("# HELP ").skip(1) {
            let name = family.split(' ').next().unwrap_or_default();
            classic.push_str("# HELP ");
            match family.split_once(&format!("\n# TYPE {name} counter\n")) {
                Some((help, samples)) => {
                    let help = &help[name.len()..];
                    classic.extend([
                        name,
                        "_total",
                        help,
                        "\n# TYPE ",
                        name,
                        "_total counter\n",
                        samples,
                    ]);
                }
                None => classic.push_str(family),
            }
        }
        classic
    }
}
