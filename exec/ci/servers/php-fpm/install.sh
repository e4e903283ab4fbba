# shellcheck shell=bash
debs php-fpm libfcgi-bin
