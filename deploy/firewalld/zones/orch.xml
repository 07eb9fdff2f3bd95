<?xml version="1.0" encoding="utf-8"?>
<zone target="ACCEPT">
  <short>Orch networks</short>
  <description>The bridges of the container orchestrator Orch, whose containers ask their node for names and services. Docker puts most of them into its own zone with the same target, but older engines leave out internal networks.</description>
  <interface name="or1+"/>
  <interface name="or2+"/>
  <interface name="or3+"/>
  <interface name="or4+"/>
  <interface name="or5+"/>
  <interface name="or6+"/>
  <interface name="or7+"/>
  <interface name="or8+"/>
  <interface name="or9+"/>
</zone>
