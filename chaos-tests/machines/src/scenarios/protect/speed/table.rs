//! The figures of a run beside their goals, as Markdown.

pub(super) struct Table(Vec<String>);

impl Table {
    pub(super) fn new() -> Self {
        Self(vec!["| work | unit | with stead | peer | goal |".into(), "|---|---|---|---|---|".into()])
    }

    /// Prints the row at once too, because a run takes long.
    pub(super) fn add(&mut self, work: &str, unit: &str, [with, peer]: [f64; 2], at_most: Option<f64>) {
        let goal = match at_most {
            Some(limit) if with > limit => format!("{limit:.1}: missed"),
            Some(limit) => format!("{limit:.1}: met"),
            None => String::new(),
        };
        let row = format!("| {work} | {unit} | {with:.1} | {peer:.1} | {goal} |");
        println!("{row}");
        self.0.push(row);
    }

    pub(super) fn print(&self) {
        println!("\n{}", self.0.join("\n"));
    }
}

pub(super) fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values = Vec::from_iter(values);
    values.sort_by(f64::total_cmp);
    *values.get(values.len() / 2).expect("each figure is measured at least once")
}
