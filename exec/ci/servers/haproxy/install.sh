# shellcheck shell=bash
debs haproxy
