"""Serves the admin page, whose scripts are in `admin_page`, and signs administrators in to it."""
