//! Data directories and archives of earlier releases.

mod feature_levels;
mod format_1;
mod format_10;
mod format_11;
mod format_12;
mod format_13;
mod format_14;
mod format_2;
mod format_3;
mod format_4;
mod format_5;
mod format_6;
mod format_7;
mod format_8;
mod format_9;
mod old_formats;
