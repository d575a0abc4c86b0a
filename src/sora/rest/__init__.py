"""How the operations of both HTTP APIs are declared, and how their requests and answers are parsed and written."""
