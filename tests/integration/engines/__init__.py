"""Both pages in real windows of WebKit, Firefox and Chromium."""
