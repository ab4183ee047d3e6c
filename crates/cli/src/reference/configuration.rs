//! Generates the configuration reference from the table of settings.

use quorate_config::SETTINGS;

use super::{as_code, table_header, table_row};

pub(super) fn page() -> String {
    let mut table = table_header(&["Key, flag and variable", "Default", "Description"]);
    for setting in SETTINGS {
        let (key, flag, variable) = (setting.key(), setting.flag, setting.variable());
        let names = format!("`{key}`<br>`--{flag}`<br>`{variable}`");
        table += &table_row(&[&names, &as_code(setting.default), &format!("{}.", setting.help)]);
    }
    include_str!("configuration.txt").replace("{settings}\n", &table)
}
